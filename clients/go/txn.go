package bramah

import (
	"context"
	"slices"

	"bramah.example/bramah/internal/pb"
)

// Txn is a transaction. If all of its guards hold, the cell runs the operations of Then, and otherwise those of Else.
// Either all of these operations take effect in one step, or none does. Each list holds up to 128 items.
// All its paths and sequencers must belong to one cell.
//
// A Txn is immutable: If, Then and Else return an extended copy.
type Txn struct {
	client          *Client
	guards          []*pb.Guard
	then, otherwise []*pb.TxnOperation
}

// TxnResult describes a committed transaction.
type TxnResult struct {
	Succeeded bool     // All guards held, so the operations of Then ran.
	Results   []Result // One for each operation that ran.
}

// Txn returns an empty transaction.
func (c *Client) Txn() Txn { return Txn{client: c} }

// If adds guards.
func (t Txn) If(guards ...Guard) Txn {
	t.guards = slices.Clip(t.guards)
	for _, guard := range guards {
		t.guards = append(t.guards, guard.message)
	}
	return t
}

// Then adds operations that run if all guards hold.
func (t Txn) Then(ops ...Op) Txn {
	t.then = appendOps(t.then, ops)
	return t
}

// Else adds operations that run if a guard does not hold.
func (t Txn) Else(ops ...Op) Txn {
	t.otherwise = appendOps(t.otherwise, ops)
	return t
}

func appendOps(list []*pb.TxnOperation, ops []Op) []*pb.TxnOperation {
	list = slices.Clip(list)
	for _, op := range ops {
		list = append(list, op.message)
	}
	return list
}

// Commit runs the transaction. A guard that does not hold is not an error: check Succeeded.
// If the cell refuses an operation, nothing changes, and the [Error] has the operation's index.
func (t Txn) Commit(ctx context.Context) (TxnResult, error) {
	outcome, err := t.client.do(ctx, "commit", "", &pb.Txn{Guards: t.guards, Then: t.then, Otherwise: t.otherwise})
	result := TxnResult{Succeeded: outcome.GetTxn().GetHeld()}
	for _, part := range outcome.GetTxn().GetOutcomes() {
		result.Results = append(result.Results, resultOf(part))
	}
	return result, err
}

// Guard is a condition of a transaction.
type Guard struct{ message *pb.Guard }

// Exists holds if the node exists.
func Exists(path string) Guard { return Guard{&pb.Guard{Guard: &pb.Guard_Exists{Exists: path}}} }

// Absent holds if the node does not exist.
func Absent(path string) Guard { return Guard{&pb.Guard{Guard: &pb.Guard_Absent{Absent: path}}} }

// GenerationIs holds if the file has this generation. Generation 0 means that it does not exist.
func GenerationIs(path string, generation uint64) Guard {
	is := &pb.GenerationIs{Path: path, Generation: generation}
	return Guard{&pb.Guard{Guard: &pb.Guard_Generation{Generation: is}}}
}

// Held holds if the lock is still held under this sequencer. It fences the writes of a former holder.
func Held(sequencer Sequencer) Guard {
	return Guard{&pb.Guard{Guard: &pb.Guard_Held{Held: sequencer.message()}}}
}

// Comparison is an operator of [CounterIs].
type Comparison int

// The comparisons of a counter with a value.
const (
	Less     = Comparison(pb.CounterCompares_LESS)
	AtMost   = Comparison(pb.CounterCompares_AT_MOST)
	Equal    = Comparison(pb.CounterCompares_EQUAL)
	NotEqual = Comparison(pb.CounterCompares_NOT_EQUAL)
	AtLeast  = Comparison(pb.CounterCompares_AT_LEAST)
	Greater  = Comparison(pb.CounterCompares_GREATER)
)

// CounterIs holds if the comparison of the counter with value is true.
func CounterIs(path string, comparison Comparison, value int64) Guard {
	is := &pb.CounterCompares{Path: path, Comparison: pb.CounterCompares_Comparison(comparison), Value: value}
	return Guard{&pb.Guard{Guard: &pb.Guard_Counter{Counter: is}}}
}

// Op is an operation of a transaction.
type Op struct{ message *pb.TxnOperation }

// Apply runs one operation by itself. Unlike [Client.Delete], [Client.Mkdir] or [Counter.Add], it returns the whole
// [Result], including the revision of the change.
func (c *Client) Apply(ctx context.Context, op Op) (Result, error) {
	message := op.message.Unwrap()
	if message == nil {
		return Result{}, wrap("apply", "", invalid("the Op is empty; use a function such as OpDelete"))
	}
	outcome, err := c.do(ctx, "change", message.GetPath(), message)
	return resultOf(outcome), err
}

// OpSet is [Client.Set] in a transaction.
func OpSet(path string, contents []byte, options ...SetOption) Op {
	return Op{pb.NewTxnOperation(newSet(path, slices.Clone(contents), options))}
}

// OpMkdir is [Client.Mkdir] in a transaction.
func OpMkdir(path string) Op { return Op{pb.NewTxnOperation(&pb.CreateDirectory{Path: path})} }

// OpMkdirAll is [Client.MkdirAll] in a transaction.
func OpMkdirAll(path string) Op {
	return Op{pb.NewTxnOperation(&pb.CreateDirectory{Path: path, Parents: true})}
}

// OpDelete is [Client.Delete] in a transaction.
func OpDelete(path string, condition ...Condition) Op {
	return Op{pb.NewTxnOperation(&pb.Delete{Path: path, IfGeneration: requiredGeneration(condition)})}
}

// OpDeleteTree is [Client.DeleteTree] in a transaction.
func OpDeleteTree(path string) Op { return Op{pb.NewTxnOperation(&pb.DeleteTree{Path: path})} }

// OpAdd is [Counter.Add] in a transaction.
func OpAdd(path string, delta int64, bounds ...Bound) Op {
	return Op{pb.NewTxnOperation(newIncrement(path, delta, bounds))}
}

// OpReset is [Counter.Reset] in a transaction.
func OpReset(path string, value int64) Op {
	return Op{pb.NewTxnOperation(&pb.ResetCounter{Path: path, Value: value, Create: true})}
}

// OpSetACL is [Client.SetACL] in a transaction.
func OpSetACL(path string, acl ACL, condition ...Condition) Op {
	return Op{pb.NewTxnOperation(newSetACL(path, acl, condition))}
}
