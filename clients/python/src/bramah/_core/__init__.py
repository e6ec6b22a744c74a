"""The session protocol of `docs/protocol.md`.

Everything here runs on the client's own thread (`runtime`), unless its docstring says otherwise.
`lease`, `uplink`, `calls`, `watches` and `addresses` do no I/O and read no clock.
A `session` talks to one cell. Locks, files and feeds reach theirs through the `router`.
"""
