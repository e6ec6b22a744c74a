package pb

import (
	"fmt"

	"google.golang.org/protobuf/proto"
)

// NewOperation wraps one of the messages that an Operation can hold.
func NewOperation(message proto.Message) *Operation {
	switch m := message.(type) {
	case *SetContents:
		return &Operation{Operation: &Operation_SetContents{m}}
	case *CreateDirectory:
		return &Operation{Operation: &Operation_CreateDirectory{m}}
	case *Delete:
		return &Operation{Operation: &Operation_Delete{m}}
	case *DeleteTree:
		return &Operation{Operation: &Operation_DeleteTree{m}}
	case *Increment:
		return &Operation{Operation: &Operation_Increment{m}}
	case *ResetCounter:
		return &Operation{Operation: &Operation_ResetCounter{m}}
	case *SetAcl:
		return &Operation{Operation: &Operation_SetAcl{m}}
	case *Txn:
		return &Operation{Operation: &Operation_Txn{m}}
	case *OpenNode:
		return &Operation{Operation: &Operation_OpenNode{m}}
	case *CloseHandles:
		return &Operation{Operation: &Operation_CloseHandles{m}}
	case *Acquire:
		return &Operation{Operation: &Operation_Acquire{m}}
	case *OnHandle:
		return &Operation{Operation: &Operation_OnHandle{m}}
	case *ReadOnHandle:
		return &Operation{Operation: &Operation_ReadOnHandle{m}}
	case *DeclareCache:
		return &Operation{Operation: &Operation_DeclareCache{m}}
	case *GetContents:
		return &Operation{Operation: &Operation_GetContents{m}}
	case *GetStat:
		return &Operation{Operation: &Operation_GetStat{m}}
	case *ReadDirectory:
		return &Operation{Operation: &Operation_ReadDirectory{m}}
	case *GetCounter:
		return &Operation{Operation: &Operation_GetCounter{m}}
	case *CheckSequencer:
		return &Operation{Operation: &Operation_CheckSequencer{m}}
	case *ListLocks:
		return &Operation{Operation: &Operation_ListLocks{m}}
	}
	panic(fmt.Sprintf("NewOperation does not support %T", message))
}

// NewTxnOperation wraps one of the messages that a TxnOperation can hold.
func NewTxnOperation(message proto.Message) *TxnOperation {
	switch m := message.(type) {
	case *SetContents:
		return &TxnOperation{Operation: &TxnOperation_SetContents{m}}
	case *CreateDirectory:
		return &TxnOperation{Operation: &TxnOperation_CreateDirectory{m}}
	case *Delete:
		return &TxnOperation{Operation: &TxnOperation_Delete{m}}
	case *DeleteTree:
		return &TxnOperation{Operation: &TxnOperation_DeleteTree{m}}
	case *Increment:
		return &TxnOperation{Operation: &TxnOperation_Increment{m}}
	case *ResetCounter:
		return &TxnOperation{Operation: &TxnOperation_ResetCounter{m}}
	case *SetAcl:
		return &TxnOperation{Operation: &TxnOperation_SetAcl{m}}
	}
	panic(fmt.Sprintf("NewTxnOperation does not support %T", message))
}

// Change is a message that a TxnOperation can hold.
type Change interface {
	proto.Message
	GetPath() string
}

// Unwrap is the inverse of NewTxnOperation. It returns nil for an empty operation.
func (x *TxnOperation) Unwrap() Change {
	wrapper := x.ProtoReflect()
	if field := wrapper.WhichOneof(wrapper.Descriptor().Oneofs().Get(0)); field != nil {
		return wrapper.Get(field).Message().Interface().(Change)
	}
	return nil
}

// IsRead reports whether the operation leaves the cell's state unchanged.
func (x *Operation) IsRead() bool {
	switch x.Operation.(type) {
	case *Operation_GetContents, *Operation_GetStat, *Operation_ReadDirectory, *Operation_GetCounter,
		*Operation_ReadOnHandle, *Operation_CheckSequencer, *Operation_ListLocks:
		return true
	}
	return false
}

// Expects reports whether an outcome has the type that the operation produces when it succeeds.
func (x *Operation) Expects(outcome *Outcome) bool {
	switch outcome.GetOutcome().(type) {
	case *Outcome_Written:
		return x.GetSetContents() != nil || x.GetCreateDirectory() != nil || x.GetOnHandle().GetSetContents() != nil
	case *Outcome_Deleted:
		return x.GetDelete() != nil || x.GetDeleteTree() != nil || x.GetOnHandle().GetDelete() != nil
	case *Outcome_Counter:
		return x.GetIncrement() != nil || x.GetResetCounter() != nil || x.GetGetCounter() != nil
	case *Outcome_Contents:
		return x.GetGetContents() != nil || x.GetReadOnHandle().GetContents() != nil
	case *Outcome_Stat:
		return x.GetGetStat() != nil
	case *Outcome_Directory:
		return x.GetReadDirectory() != nil
	case *Outcome_NodeOpened:
		return x.GetOpenNode() != nil
	case *Outcome_Lock:
		return x.GetAcquire() != nil
	case *Outcome_Done:
		return x.GetCloseHandles() != nil || x.GetCheckSequencer() != nil || x.GetDeclareCache() != nil
	case *Outcome_Txn:
		return x.GetTxn() != nil
	case *Outcome_AclSet:
		return x.GetSetAcl() != nil
	case *Outcome_Locks:
		return x.GetListLocks() != nil
	case *Outcome_Permit:
		return x.GetReadOnHandle().GetPermit() != nil
	case *Outcome_Sequencer:
		return x.GetReadOnHandle().GetSequencer() != nil
	}
	return false
}
