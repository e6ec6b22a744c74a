// The tests in Chromium. They run in one process, in this order, because they share a cell.

import "./cases/views.js";
import "./cases/status.js";
import "./cases/proxy.js";
import "./cases/edits.js";
import "./cases/keyspace.js";
import "./cases/consul.js";
import "./cases/access.js";
import "./cases/fail-over.js";
