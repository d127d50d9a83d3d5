package clitest

import (
	"encoding/json"
	"net/url"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fakeStore is an in-memory collection of one kind of API object.
type fakeStore[T any] struct {
	list       []*T
	id         func(*T) string
	initialize func(*T) // fills in the generated fields of a new object
}

func (s *fakeStore[T]) all(string, url.Values, []byte) (any, error) { return s.list, nil }

func (s *fakeStore[T]) read(id string, _ url.Values, _ []byte) (any, error) {
	for _, one := range s.list {
		if s.id(one) == id {
			return one, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "%s not found", id)
}

func (s *fakeStore[T]) write(id string, _ url.Values, body []byte) (any, error) {
	one := new(T)
	if err := json.Unmarshal(body, one); err != nil {
		return nil, err
	}
	if id == "" {
		s.initialize(one)
	}
	s.drop(s.id(one), nil, nil)
	s.list = append(s.list, one)
	return one, nil
}

func (s *fakeStore[T]) drop(id string, _ url.Values, _ []byte) (any, error) {
	s.list = slices.DeleteFunc(s.list, func(one *T) bool { return s.id(one) == id })
	return nil, nil
}

// orSelf returns a handler that uses own for the ID "self", and read otherwise.
func orSelf(read, own func(string, url.Values, []byte) (any, error)) func(string, url.Values, []byte) (any, error) {
	return func(id string, q url.Values, body []byte) (any, error) {
		if id == "self" {
			return own(id, q, body)
		}
		return read(id, q, body)
	}
}

func (f *Cluster) accessRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	policies := fakeStore[cluster.ACLPolicy]{id: func(p *cluster.ACLPolicy) string { return p.Name }}
	roles := fakeStore[cluster.ACLRole]{id: func(r *cluster.ACLRole) string { return r.ID }, initialize: func(r *cluster.ACLRole) { r.ID = f.id(0x90).String() }}
	tokens := fakeStore[cluster.ACLToken]{id: func(t *cluster.ACLToken) string { return t.AccessorID }}
	tokens.initialize = func(t *cluster.ACLToken) {
		t.AccessorID, t.SecretID, t.CreateTime = f.id(0xa0).String(), f.id(0xb0).String(), Now
		if t.ExpirationTTL > 0 {
			t.ExpirationTime = new(Now.Add(time.Duration(t.ExpirationTTL).Truncate(time.Second))) // so a TTL of 1ns has already expired
		}
		for i, link := range t.Roles {
			for _, role := range roles.list {
				if role.Name == link.Name || role.ID == link.ID {
					t.Roles[i] = cluster.ACLRoleLink{ID: role.ID, Name: role.Name}
				}
			}
		}
	}
	done := false
	spaces := []cluster.Namespace{{Name: "default"}, {Name: "shop"}}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.NamespacesList:  func(string, url.Values, []byte) (any, error) { return spaces, nil },
		api.ACLPoliciesList: policies.all, api.ACLPolicyRead: orSelf(policies.read, policies.all), api.ACLPolicyWrite: policies.write, api.ACLPolicyDelete: policies.drop,
		api.ACLRolesList: roles.all, api.ACLRoleCreate: roles.write, api.ACLRoleRead: roles.read, api.ACLRoleWrite: roles.write, api.ACLRoleDelete: roles.drop,
		api.ACLTokensList: tokens.all, api.ACLTokenCreate: tokens.write, api.ACLTokenRead: orSelf(tokens.read, func(string, url.Values, []byte) (any, error) { return tokens.list[0], nil }), api.ACLTokenWrite: tokens.write, api.ACLTokenDelete: tokens.drop,
		api.ACLBootstrap: func(string, url.Values, []byte) (any, error) {
			if done {
				return nil, cluster.Errorf(cluster.CodeInvalid, "ACL bootstrap already done (reset index: 12)")
			}
			done = true
			return tokens.write("", nil, []byte(`{"Name": "Bootstrap Token", "Type": "management", "Global": true}`))
		},
	}
}
