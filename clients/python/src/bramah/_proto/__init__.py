"""The protobuf messages of the session protocol, written by `tools/generate_proto.py`."""
