package nemesis

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"rallypoint/faults/cluster"
	"rallypoint/faults/workload"
)

// Access is a write of a user after a change of its permissions was acknowledged.
type Access struct {
	User, Member        string
	Permitted, Accepted bool
}

func renewCertificates(f *fault) error { return f.repeat((*cluster.Member).RenewCertificate) }

// changeUsers creates and deletes users. Each has a new name, so that a delayed request cannot affect the next one.
func changeUsers(f *fault) error {
	return f.repeat(func(member *cluster.Member) error {
		name := fmt.Sprintf("user-%x", f.random.Uint64())
		auth := etcdserverpb.NewAuthClient(member.Conn)
		if err := f.createUser(auth, name); err != nil {
			return err
		}
		if err := f.writeAs(name, true); err != nil {
			return err
		}
		if _, err := auth.RoleDelete(f.ctx, &etcdserverpb.AuthRoleDeleteRequest{Role: name}); err != nil {
			return err
		}
		if err := f.writeAs(name, false); err != nil {
			return err
		}
		_, err := auth.UserDelete(f.ctx, &etcdserverpb.AuthUserDeleteRequest{Name: name})
		return err
	})
}

const usersKey = "users"

func (f *fault) createUser(auth etcdserverpb.AuthClient, name string) error {
	if _, err := auth.UserAdd(f.ctx, &etcdserverpb.AuthUserAddRequest{Name: name, Password: name}); err != nil {
		return err
	}
	if _, err := auth.RoleAdd(f.ctx, &etcdserverpb.AuthRoleAddRequest{Name: name}); err != nil {
		return err
	}
	permission := &authpb.Permission{PermType: authpb.READWRITE, Key: []byte(usersKey)}
	if _, err := auth.RoleGrantPermission(f.ctx, &etcdserverpb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission}); err != nil {
		return err
	}
	_, err := auth.UserGrantRole(f.ctx, &etcdserverpb.AuthUserGrantRoleRequest{User: name, Role: name})
	return err
}

// writeAs records the access if a member clearly accepts or refuses it.
func (f *fault) writeAs(user string, permitted bool) error {
	config, err := f.cluster.Authority.Client(user)
	if err != nil {
		return err
	}
	member := f.anyMember()
	connection, err := workload.Dial(member.URL, config)
	if err != nil {
		return err
	}
	defer connection.Close()
	_, err = etcdserverpb.NewKVClient(connection).Put(f.ctx, &etcdserverpb.PutRequest{Key: []byte(usersKey)})
	if err == nil || status.Code(err) == codes.PermissionDenied {
		f.Accesses = append(f.Accesses, Access{User: user, Member: member.Name, Permitted: permitted, Accepted: err == nil})
	}
	return nil
}
