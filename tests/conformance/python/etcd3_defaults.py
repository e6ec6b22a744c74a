"""A plugin of pytest that points the tests of python-etcd3 to $ETCDCTL_ENDPOINTS. Some would use port 2379."""

import os

import etcd3
import hypothesis

host, port = os.environ["ETCDCTL_ENDPOINTS"].split(":")
for function in (etcd3.client, etcd3.Etcd3Client.__init__):
    assert function.__defaults__[:2] == ("localhost", 2379)
    function.__defaults__ = (host, int(port), *function.__defaults__[2:])

# The same examples each time, and few, because each starts etcdctl.
hypothesis.settings.register_profile("few", max_examples=10, derandomize=True, database=None)
hypothesis.settings.load_profile("few")
