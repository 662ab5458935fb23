"""The formats in which rules and their index are kept on disk: packed files, layout folders and changes.

The cluster, `Engine` and Spark jobs read each other's files, so these formats have a package of their own.
Files carry checksums, so that damage is noticed and does not turn into wrong matches.

Start with `packed_file`, the container of snapshots, backups and layouts. `layout_folder` arranges such files
for matching, and `change_groups` encodes the subscriptions as users wrote them.
"""
