// Random calls of the service Auth, and other calls by users with few permissions.

package main

import (
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	root = "root"
	// Sends a token that nobody gave out.
	stranger = "stranger"
)

// authRound changes users and roles, switches Auth on, makes calls as all of them, and switches it off.
func (p *pair) authRound() {
	p.user = ""
	p.grpc("Auth/AuthEnable", &pb.AuthEnableRequest{})
	p.logInBoth(root)
	p.user = root
	p.grpc("Auth/AuthDisable", &pb.AuthDisableRequest{})
	p.logOut(root)
	for range 60 {
		p.administer()
	}
	p.passwords[root] = root
	p.grpc("Auth/UserAdd", &pb.AuthUserAddRequest{Name: root, Password: root})
	p.grpc("Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: root})
	p.grpc("Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: root, Role: root})
	if p.grpc("Auth/AuthEnable", &pb.AuthEnableRequest{}) == nil || !p.logInBoth(root) {
		p.diverged = true
		return
	}
	for _, s := range p.stores {
		s.tokens[stranger] = "made.up"
	}
	for end := p.sent + 800; p.sent < end && !p.diverged; {
		p.user = pick(p, root, root, "reader", "writer", "other", "reader", "writer", "other", "", stranger)
		if _, exists := p.passwords[p.user]; exists && p.stores[0].tokens[p.user] == "" {
			p.logInBoth(p.user)
		}
		if p.oneIn(10) || p.user == root && p.oneIn(2) {
			p.administer()
		} else {
			p.step()
		}
	}
	p.user = root
	p.grpc("Auth/AuthDisable", &pb.AuthDisableRequest{})
	p.user = ""
	for _, s := range p.stores {
		clear(s.tokens)
	}
}

// differsOnPurpose names the calls that are not sent. With Auth, Bramah refuses a caller without a token even where etcd
// finds nothing to check, and tells anybody that Auth is on.
func (p *pair) differsOnPurpose(request proto.Message) bool {
	tokens := p.stores[0].tokens
	lacksToken := tokens[stranger] != "" && tokens[p.user] == ""
	switch request := request.(type) {
	case *pb.TxnRequest:
		return lacksToken && !namesKeys(request)
	case *pb.AuthUserGetRequest:
		return lacksToken && request.Name == ""
	case *pb.AuthStatusRequest:
		return p.user == stranger
	}
	return false
}

func namesKeys(request *pb.TxnRequest) bool {
	return len(request.Compare) > 0 || slices.ContainsFunc(slices.Concat(request.Success, request.Failure), func(one *pb.RequestOp) bool {
		return one.GetRequestTxn() == nil || namesKeys(one.GetRequestTxn())
	})
}

func (p *pair) logIn(s *store, user string) bool {
	password, exists := p.passwords[user]
	if !exists {
		return false
	}
	got := s.unary("", "Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: password})
	response, _ := got.message.(*pb.AuthenticateResponse)
	s.tokens[user] = response.GetToken()
	return response != nil
}

func (p *pair) logInBoth(user string) bool {
	etcd, bramah := p.logIn(p.stores[0], user), p.logIn(p.stores[1], user)
	return etcd && bramah
}

func (p *pair) logOut(user string) {
	for _, s := range p.stores {
		delete(s.tokens, user)
	}
}

// name returns one of these, and seldom the name of the root or none.
func (p *pair) name(usual ...string) string {
	if p.oneIn(12) {
		return pick(p, "", root)
	}
	return pick(p, usual...)
}

func (p *pair) administer() {
	user, role := p.name("reader", "writer", "other"), p.name("first", "second", "third")
	password := pick(p, "one", "two")
	if user == root {
		password = root
	}
	switch n := p.random.IntN(60); {
	case n < 5:
		request := &pb.AuthUserAddRequest{Name: user, Password: password}
		if user != root && p.oneIn(8) {
			request.Password, request.Options = "", &authpb.UserAddOptions{NoPassword: true}
		}
		if p.call("Auth/UserAdd", request) != nil && request.Options == nil {
			p.passwords[user] = password
		}
	case n < 6:
		if p.call("Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: user}) != nil {
			delete(p.passwords, user)
			p.logOut(user)
		}
	case n < 7:
		_, hasOne := p.passwords[user]
		if p.call("Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: user, Password: password}) != nil && hasOne {
			p.passwords[user] = password
			p.logOut(user)
			p.logInBoth(user)
		}
	case n < 9:
		defer func(user string) { p.user = user }(p.user)
		p.user = ""
		p.call("Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: pick(p, password, "")})
	case n < 17:
		p.call("Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: user, Role: role})
	case n < 20:
		p.call("Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: role})
	case n < 25:
		p.call("Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: role})
	case n < 26:
		p.call("Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: role})
	case n < 39:
		permission := &authpb.Permission{PermType: authpb.Permission_Type(p.random.IntN(3))}
		permission.Key, permission.RangeEnd = p.span()
		p.call("Auth/RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission})
	case n < 46:
		key, end := p.span()
		p.call("Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end})
	case n < 50:
		p.call("Auth/UserGet", &pb.AuthUserGetRequest{Name: user})
	case n < 54:
		p.call("Auth/RoleGet", &pb.AuthRoleGetRequest{Role: role})
	case n < 56:
		p.call("Auth/UserList", &pb.AuthUserListRequest{})
	case n < 58:
		p.call("Auth/RoleList", &pb.AuthRoleListRequest{})
	default:
		p.call("Auth/AuthStatus", &pb.AuthStatusRequest{})
	}
}
