"""Makes Spark's Python processes import the installed pyspark, which has bytecode.

Spark puts its own archives first on their path. Each process would compile pyspark from them, and each task
would read their directories again, once for every package.
"""

import re
import sys

sys.path[:] = [one for one in sys.path if not re.search(r"/pyspark/(python/lib/.*\.zip|jars/.*\.jar)$", one)]
