// Removes from a response what two etcd servers would not agree on either. Everything else is compared.

package main

import (
	"bytes"
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func normal(request, response proto.Message) proto.Message {
	response = proto.Clone(response)
	if response, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok && response.GetHeader() != nil {
		// It only counts whether they are set.
		header := response.GetHeader()
		header.ClusterId, header.MemberId, header.RaftTerm = min(header.ClusterId, 1), min(header.MemberId, 1), min(header.RaftTerm, 1)
	}
	switch response := response.(type) {
	case *pb.RangeResponse:
		normalRange(request.(*pb.RangeRequest), response)
	case *pb.HashKVResponse:
		if withOlder {
			response.HashRevision = 0
		}
	case *pb.TxnResponse:
		normalTxn(request.(*pb.TxnRequest), response)
	case *pb.LeaseGrantResponse:
		if request.(*pb.LeaseGrantRequest).ID == 0 {
			response.ID = min(response.ID, 1)
		}
	case *pb.LeaseTimeToLiveResponse:
		if response.TTL > 0 && response.TTL <= response.GrantedTTL {
			response.TTL = response.GrantedTTL
		}
		slices.SortFunc(response.Keys, bytes.Compare)
	case *pb.LeaseLeasesResponse:
		slices.SortFunc(response.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	case *pb.AuthRoleGetResponse:
		// etcd sorts them by key alone, and not stably.
		if slices.IsSortedFunc(response.Perm, func(a, b *authpb.Permission) int { return bytes.Compare(a.Key, b.Key) }) {
			slices.SortFunc(response.Perm, func(a, b *authpb.Permission) int {
				return cmp.Or(bytes.Compare(a.Key, b.Key), bytes.Compare(a.RangeEnd, b.RangeEnd), cmp.Compare(a.PermType, b.PermType))
			})
		}
	case *pb.AuthenticateResponse:
		if response.Token != "" {
			response.Token = "a token"
		}
	}
	return response
}

func normalTxn(request *pb.TxnRequest, response *pb.TxnResponse) {
	operations := request.Failure
	if response.Succeeded {
		operations = request.Success
	}
	for i := range min(len(operations), len(response.Responses)) {
		asked, got := operations[i], response.Responses[i]
		if asked.GetRequestRange() != nil && got.GetResponseRange() != nil {
			normalRange(asked.GetRequestRange(), got.GetResponseRange())
		}
		if asked.GetRequestTxn() != nil && got.GetResponseTxn() != nil {
			normalTxn(asked.GetRequestTxn(), got.GetResponseTxn())
		}
	}
}

// normalRange also sorts keys that are equal in what was sorted by, because etcd's sort is not stable.
func normalRange(request *pb.RangeRequest, response *pb.RangeResponse) {
	if request.KeysOnly && !withOlder {
		// etcd 3.7 loses the lease here, which Bramah returns on purpose.
		for _, kv := range response.Kvs {
			kv.Lease = 0
		}
	}
	if request.SortTarget == pb.RangeRequest_KEY {
		return
	}
	for rest := response.Kvs; len(rest) > 0; {
		by, length := sortedBy(request, rest[0]), 1
		for length < len(rest) && proto.Equal(sortedBy(request, rest[length]), by) {
			length++
		}
		ties := rest[:length]
		slices.SortFunc(ties, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
		// The limit may have cut off any of the last ones.
		if rest = rest[length:]; len(rest) == 0 && response.More {
			for i := range ties {
				ties[i] = by
			}
		}
	}
}

func sortedBy(request *pb.RangeRequest, kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	switch request.SortTarget {
	case pb.RangeRequest_VERSION:
		return &mvccpb.KeyValue{Version: kv.Version}
	case pb.RangeRequest_CREATE:
		return &mvccpb.KeyValue{CreateRevision: kv.CreateRevision}
	case pb.RangeRequest_MOD:
		return &mvccpb.KeyValue{ModRevision: kv.ModRevision}
	}
	return &mvccpb.KeyValue{Value: kv.Value}
}
