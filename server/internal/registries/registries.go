// Package registries stores the registry logins of namespaces, encrypted.
//
// A login is not a variable, because no user or task may read it. A node gets it while it has an
// allocation or a standby image of the namespace, and with each request to look up an image.
package registries

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// maxLogins limits the logins of a namespace, and maxCredentials the size of one in bytes.
const maxLogins, maxCredentials = 100, 16 << 10

// login is the value of a key with metakey.RegistryLoginPrefix.
type login struct {
	ModifyTime int64
	Sealed     []byte // api.RegistryCredentials, encrypted for this key
}

func loginKey(namespace, registry string) string {
	return metakey.RegistryLoginPrefix + namespace + "/" + registryhost.Of(strings.ToLower(registry))
}

// Changed returns the watch key of all logins.
func Changed() state.Key { return state.MetasKey(metakey.RegistryLoginPrefix) }

// Supports reports whether a node's version uses logins.
func Supports(n *cluster.Node) bool { return n != nil && n.FeatureLevel() >= 3 }

// List returns the logins of a namespace, which can be cluster.AllNamespaces.
func List(sn *state.Snapshot, namespace string) (all []api.RegistryListStub) {
	for key, value := range sn.Metas(metakey.RegistryLoginPrefix) {
		var stored login
		_ = json.Unmarshal(value, &stored) // a damaged login is listed, so that it can be removed
		of, registry, _ := strings.Cut(strings.TrimPrefix(key, metakey.RegistryLoginPrefix), "/")
		if of == namespace || namespace == cluster.AllNamespaces {
			all = append(all, api.RegistryListStub{Namespace: of, Registry: registry, ModifyTime: stored.ModifyTime})
		}
	}
	return all
}

// LastLogin returns when a namespace has last logged in to a registry, or the zero time.
func LastLogin(sn *state.Snapshot, namespace string) (last time.Time) {
	for _, value := range sn.Metas(metakey.RegistryLoginPrefix + namespace + "/") {
		var stored login
		if json.Unmarshal(value, &stored) == nil && time.Unix(0, stored.ModifyTime).After(last) {
			last = time.Unix(0, stored.ModifyTime)
		}
	}
	return last
}

// Credentials decrypts a login. It returns nil if there is none.
func Credentials(sn *state.Snapshot, sealer vars.Sealer, namespace, registry string) (*api.RegistryCredentials, error) {
	key := loginKey(namespace, registry)
	if sn.Meta(key) == nil {
		return nil, nil
	}
	var stored login
	if err := json.Unmarshal(sn.Meta(key), &stored); err != nil {
		return nil, fmt.Errorf("read the login to %s: %w: run `cluster registry login` again", registry, err)
	}
	text, err := sealer.OpenSecret(key, stored.Sealed)
	if err != nil {
		return nil, fmt.Errorf("decrypt the login to %s: %w: run `cluster registry login` again", registry, err)
	}
	credentials := new(api.RegistryCredentials)
	if json.Unmarshal(text, credentials) != nil { // its error would leak part of the plaintext
		return nil, fmt.Errorf("the login to %s is damaged: run `cluster registry login` again", registry)
	}
	return credentials, nil
}

// Validate returns an error if basic authentication cannot carry the credentials.
func Validate(c api.RegistryCredentials) error {
	switch {
	case c.Username == "" || c.Password == "":
		return cluster.Errorf(cluster.CodeInvalid, "a user name and a password are required")
	case strings.Contains(c.Username, ":"):
		return cluster.Errorf(cluster.CodeInvalid, "the user name contains a colon: specify the password separately")
	case len(c.Username)+len(c.Password) > maxCredentials:
		return cluster.Errorf(cluster.CodeInvalid, "the credentials exceed the limit of %d KB: specify only the password or access token", maxCredentials>>10)
	}
	return nil
}

// Put returns the swap that stores or replaces a login.
func Put(sn *state.Snapshot, sealer vars.Sealer, namespace, registry string, c api.RegistryCredentials, now int64) ([]state.MetaSwap, error) {
	key := loginKey(namespace, registry)
	if sn.Meta(key) == nil && len(List(sn, namespace)) >= maxLogins {
		return nil, cluster.Errorf(cluster.CodeRejected, "namespace %q has reached the limit of %d logins: remove one with `cluster registry logout`", namespace, maxLogins)
	}
	text, _ := json.Marshal(c) // it has only strings
	sealed, err := sealer.SealSecret(key, text)
	if err != nil {
		return nil, err
	}
	value, err := json.Marshal(login{now, sealed})
	return []state.MetaSwap{{Key: key, Old: sn.Meta(key), New: value}}, err
}

// Delete returns the swap that deletes a login.
func Delete(sn *state.Snapshot, namespace, registry string) ([]state.MetaSwap, error) {
	key := loginKey(namespace, registry)
	if sn.Meta(key) == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "namespace %q is not logged in to %s: see `cluster registry list`", namespace, registry)
	}
	return []state.MetaSwap{{Key: key, Old: sn.Meta(key)}}, nil
}
