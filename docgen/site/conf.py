"""Sphinx's settings. The source folder is the repository, so the links that work on GitHub work here too."""

project = html_title = "pubsub-cluster"
extensions = ["myst_parser", "docgen.site.folders", "docgen.site.navigation"]
root_doc = "docs/index"
include_patterns = ["docs/**.md", "README.md", "CHANGELOG.md", "CONTRIBUTING.md", "tests/vectors/FORMAT.md"]
include_patterns += ["examples/job_board/README.md", "benchmarks/README.md"]
exclude_patterns = [".*", "build", "clients"]  # large folders that need no walk

myst_heading_anchors = 6
smartquotes = False  # it would turn --flag into a dash
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure"]  # examples may be abridged

html_theme = "furo"
html_copy_source = html_show_copyright = html_use_index = False
html_static_path = ["manual.css"]
html_css_files = ["manual.css"]
html_extra_path = ["index.html"]
