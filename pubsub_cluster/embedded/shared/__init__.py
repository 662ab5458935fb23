"""`SharedIndex`: runs the workers' engine in a user's process, on the segments of a running cluster.

The caller matches events without a round trip to the coordinator, and without its own copy of the catalogue
or the layout. The cluster keeps no list of these readers and sends them no messages. Instead, a reader
follows a record in shared memory that names the current segments (`shm.index.state`).

Start with `index`. `follower` keeps a `view` of the segments current, and `reporter` sends samples of the
events for the tuner.

Both sides probe the coordinator's lease (`shm.segments.lease`) between the record and the data that it names.
The probes take the same kernel lock, which orders the processes as a message would, and they tell a reader
that the coordinator has died.
"""
