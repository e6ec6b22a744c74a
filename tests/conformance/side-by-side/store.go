// One store, and the two ways to call it: gRPC and the JSON gateway.

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"reflect"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const answerWithin = 30 * time.Second

// The paths of the gateway.
var paths = map[string]string{
	"KV/Range":                  "kv/range",
	"KV/Put":                    "kv/put",
	"KV/DeleteRange":            "kv/deleterange",
	"KV/Txn":                    "kv/txn",
	"KV/Compact":                "kv/compaction",
	"Lease/LeaseGrant":          "lease/grant",
	"Lease/LeaseRevoke":         "lease/revoke",
	"Lease/LeaseTimeToLive":     "kv/lease/timetolive",
	"Lease/LeaseLeases":         "lease/leases",
	"Maintenance/HashKV":        "maintenance/hashkv",
	"Auth/AuthStatus":           "auth/status",
	"Auth/Authenticate":         "auth/authenticate",
	"Auth/UserAdd":              "auth/user/add",
	"Auth/UserGet":              "auth/user/get",
	"Auth/UserList":             "auth/user/list",
	"Auth/UserDelete":           "auth/user/delete",
	"Auth/UserChangePassword":   "auth/user/changepw",
	"Auth/UserGrantRole":        "auth/user/grant",
	"Auth/UserRevokeRole":       "auth/user/revoke",
	"Auth/RoleAdd":              "auth/role/add",
	"Auth/RoleGet":              "auth/role/get",
	"Auth/RoleList":             "auth/role/list",
	"Auth/RoleDelete":           "auth/role/delete",
	"Auth/RoleGrantPermission":  "auth/role/grant",
	"Auth/RoleRevokePermission": "auth/role/revoke",
}

type store struct {
	name, address string
	connection    *grpc.ClientConn
	web           *http.Client
	// The tokens of the users who are logged in.
	tokens map[string]string
}

// An answer is a message, or the code and text of an error.
type answer struct {
	message proto.Message
	refusal string
}

func connect(name, address string) *store {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
	if err != nil {
		log.Fatalf("%s: %v", name, err)
	}
	web := &http.Client{Timeout: answerWithin, Transport: &http.Transport{}}
	return &store{name, address, connection, web, map[string]string{}}
}

func (s *store) context(user string) (context.Context, context.CancelFunc) {
	ctx := context.Background()
	if token := s.tokens[user]; token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", token)
	}
	return context.WithTimeout(ctx, answerWithin)
}

func refused(err error) answer {
	return answer{refusal: fmt.Sprintf("%s: %s", status.Code(err), status.Convert(err).Message())}
}

// newResponse returns an empty response of a method such as KV/Range.
func newResponse(method string) proto.Message {
	service, name, _ := strings.Cut(method, "/")
	methods := (&pb.PutRequest{}).ProtoReflect().Descriptor().ParentFile().Services().ByName(protoreflect.Name(service)).Methods()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(methods.ByName(protoreflect.Name(name)).Output().FullName())
	if err != nil {
		log.Fatalf("%s: %v", method, err)
	}
	return kind.New().Interface()
}

func (s *store) unary(user, method string, request proto.Message) answer {
	ctx, cancel := s.context(user)
	defer cancel()
	response := newResponse(method)
	if err := s.connection.Invoke(ctx, "/etcdserverpb."+method, request, response); err != nil {
		return refused(err)
	}
	return answer{message: response}
}

func (s *store) gateway(user, method string, request proto.Message, snakeCase bool) answer {
	body, err := protojson.MarshalOptions{UseProtoNames: snakeCase}.Marshal(request)
	if err != nil {
		log.Fatalf("%s: %v", method, err)
	}
	post, err := http.NewRequest(http.MethodPost, "http://"+s.address+"/v3/"+paths[method], bytes.NewReader(body))
	if err != nil {
		log.Fatalf("%s: %v", method, err)
	}
	if token := s.tokens[user]; token != "" {
		post.Header.Set("Authorization", token)
	}
	reply, err := s.web.Do(post)
	if err != nil {
		return answer{refusal: err.Error()}
	}
	defer reply.Body.Close()
	if body, err = io.ReadAll(reply.Body); err != nil {
		return answer{refusal: err.Error()}
	}
	if reply.StatusCode != http.StatusOK {
		var failure struct {
			Code    codes.Code
			Message string
		}
		if json.Unmarshal(body, &failure) != nil {
			failure.Message = string(body)
		}
		return answer{refusal: fmt.Sprintf("HTTP %d, %s: %s", reply.StatusCode, failure.Code, failure.Message)}
	}
	response := newResponse(method)
	if protojson.Unmarshal(body, response) != nil || !isUsualForm(body, response) {
		return answer{refusal: "JSON of an unusual form: " + string(body)}
	}
	return answer{message: response}
}

// isUsualForm is stricter than the parser, as clients are: names in snake_case, large numbers as strings, no zeros.
func isUsualForm(body []byte, response proto.Message) bool {
	usual, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(response)
	var got, wanted any
	return err == nil && json.Unmarshal(body, &got) == nil && json.Unmarshal(usual, &wanted) == nil &&
		reflect.DeepEqual(got, wanted)
}

// rangeStream joins the pieces, whose sizes are the server's choice.
func (s *store) rangeStream(user string, request *pb.RangeRequest) answer {
	ctx, cancel := s.context(user)
	defer cancel()
	stream, err := pb.NewKVClient(s.connection).RangeStream(ctx, request)
	whole := &pb.RangeResponse{}
	for err == nil {
		var piece *pb.RangeStreamResponse
		if piece, err = stream.Recv(); err == nil {
			if whole.Header != nil || whole.Count != 0 || whole.More {
				return answer{refusal: "a piece before the last has a header, a count or `more`"}
			}
			proto.Merge(whole, piece.RangeResponse)
		}
	}
	if err != io.EOF {
		return refused(err)
	}
	return answer{message: whole}
}

func (s *store) keepAlive(user string, request *pb.LeaseKeepAliveRequest) answer {
	ctx, cancel := s.context(user)
	defer cancel()
	stream, err := pb.NewLeaseClient(s.connection).LeaseKeepAlive(ctx)
	if err != nil {
		return refused(err)
	}
	// If this fails, Recv has the reason.
	_ = stream.Send(request)
	response, err := stream.Recv()
	if err != nil {
		return refused(err)
	}
	return answer{message: response}
}
