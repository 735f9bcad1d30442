"""What a driver keeps in the cluster, and for how long.

`sessions` renews its lease, and deletes what ended sessions have left, with `actor_cleanup` for their actors. `copies`,
`spool` and `recovery` let large values outlive the cluster.
"""
