// Package bramah is the Go client of Bramah, a coordination service for locks, elections, configuration, service
// discovery and exact counters.
//
// [Connect] returns a [Client], which a process normally shares among all its goroutines. The client finds the
// replicas, fails over between them, and keeps its session alive. It resends a call whose answer was lost, and the
// call still takes effect only once.
//
//   - Data: [Client.Get], [Client.Set], [Client.Counter], [Client.Txn], [Client.Queue] and [Client.Cache].
//   - Mutual exclusion: [Client.Lock], [Election.Run], [Client.Semaphore] and [Sequencer].
//   - Notifications: [Client.WatchFile], [Client.Watch] and [Client.WatchSession].
//   - Presence: [Client.Ephemeral], [Client.Register] and [Client.WatchService].
//
// # Contexts
//
// A call whose context has no deadline gets the Timeout of the [Config]. The wait for a lock, an election, a permit or
// an item is the exception: only its context limits it, also in an outage. A context governs only the call that it is
// passed to, so a client, lock, cache or registration outlives it. A watch lasts as long as its context.
//
// # Errors
//
// Errors are of type [*Error], and match the variables of this package with [errors.Is]. A failed write certainly had
// no effect unless its error matches [ErrMayHaveBeenDone].
//
// # Iterators
//
// Iterators continue through lost connections, leader changes and expired sessions. They end without an error when
// their context ends. Any error that they yield is final, and comes with a zero value.
package bramah
