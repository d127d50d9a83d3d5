// This file repairs a node's ID, key and certificates.

package repair

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// identity holds the content of each of identityFiles, or "" for an unreadable one.
type identity [3]string

// The indexes of an identity. The node certificate is last, because it marks an identity as complete.
const (
	caCert = iota
	nodeKey
	nodeCert
)

var identityFiles = identity{caCert: "ca.crt", nodeKey: "node.key", nodeCert: "node.crt"}

// spareFile holds a second copy of the identity. No other node has the key, and only the key proves
// that a host is this node.
const spareFile = "spare.json"

func readIdentity(dir datadir.Dir) (current, spare identity, err error) {
	for i, name := range identityFiles {
		text, err := os.ReadFile(filepath.Join(dir.Identity(), name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.EIO) {
			return current, spare, err
		}
		current[i] = string(text)
	}
	if text, err := os.ReadFile(filepath.Join(dir.Identity(), spareFile)); err != nil || json.Unmarshal(text, &spare) != nil {
		spare = identity{}
	}
	return current, spare, nil
}

// isValid reports whether the three parts belong together.
func (i identity) isValid() bool {
	authority, caErr := pki.ParseCertificate([]byte(i[caCert]))
	pair, err := tls.X509KeyPair([]byte(i[nodeCert]), []byte(i[nodeKey]))
	return caErr == nil && err == nil && pair.Leaf.CheckSignatureFrom(authority) == nil
}

// subject returns the node that the certificate names, or zero values.
func (i identity) subject() (id cluster.ID, role pki.Role) {
	if leaf, err := pki.ParseCertificate([]byte(i[nodeCert])); err == nil {
		id, role, _ = pki.Identity(leaf)
	}
	return id, role
}

// completedFrom returns a valid identity that takes only the necessary parts from the spare, whose
// certificate can be older. If there is none, it returns i and false.
func (i identity) completedFrom(spare identity) (identity, bool) {
	for taken := range 1 << len(i) {
		mixed := i
		for part := range mixed {
			if taken>>part&1 == 1 {
				mixed[part] = spare[part]
			}
		}
		if mixed.isValid() {
			return mixed, true
		}
	}
	return i, false
}

// HasIdentity reports whether the node has an identity that is intact, or can be repaired without a
// join token.
func HasIdentity(dir datadir.Dir) bool {
	current, spare, _ := readIdentity(dir)
	_, ok := current.completedFrom(spare)
	return ok
}

// SaveSpare saves a second copy of the node's identity, unless that copy is up to date.
func SaveSpare(dir datadir.Dir) error {
	current, spare, err := readIdentity(dir)
	if err != nil || current == spare || !current.isValid() {
		return err
	}
	text, err := json.Marshal(current)
	if err != nil {
		return err
	}
	return datadir.WriteFile(filepath.Join(dir.Identity(), spareFile), string(text))
}

// checkIdentity determines who the node is, and plans to restore what the remaining files allow.
func (p *planner) checkIdentity() error {
	current, spare, err := readIdentity(p.dir)
	if err != nil {
		return err
	}
	p.identity, p.hasIdentity = current.completedFrom(spare)
	for i, name := range identityFiles {
		if p.identity[i] != current[i] {
			p.replace(filepath.Join(p.dir.Identity(), name), "restore it from its spare copy", p.identity[i])
		}
	}
	text, _ := os.ReadFile(p.dir.NodeIDFile())
	saved, _ := cluster.ParseID(strings.TrimSpace(string(text)))
	if p.id, p.role = p.identity.subject(); p.id.IsZero() {
		p.id = saved
	} else if p.id != saved {
		p.replace(p.dir.NodeIDFile(), "restore it from the node certificate", p.id.String()+"\n")
	}
	if p.role == "" && p.server.HasHistory() {
		p.role = pki.RoleServer
	}
	return nil
}

// setAsideIdentity sets aside the unusable parts of an identity that is about to be issued again.
// The others tell a repeated repair which node and cluster this is.
func (p *planner) setAsideIdentity() error {
	for i, name := range identityFiles {
		_, err := pki.ParseCertificate([]byte(p.identity[i]))
		if i == nodeKey {
			_, err = pki.SelfSigned([]byte(p.identity[i]))
		}
		if err == nil {
			continue
		}
		if err := p.setAside(filepath.Join(p.dir.Identity(), name)); err != nil {
			return err
		}
	}
	return nil
}
