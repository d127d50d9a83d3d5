// This file turns a project's repository into a source, and words its errors for a project's owner.

package artifact

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"

	"github.com/cluster/cluster/internal/project/giturl"
	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

// projectAccess is what a project's repository and its submodules share.
type projectAccess struct {
	rootCAs *x509.CertPool // nil means the host's
	hostKey *hostKeyPin    // nil unless the repository is on an SSH server
}

// parseRemote returns the source of a project's repository. After an error, the source is only good
// for projectError.
func parseRemote(r api.GitRemote) (s source, err error) {
	s = source{getter: getterGit, subpath: path.Clean("/" + r.Path)[1:], project: &projectAccess{},
		options: map[string]string{"ref": r.Ref, "sshkey": r.SSHKey}}
	if s.url, err = giturl.Parse(r.URL); err != nil {
		return s, err
	}
	s.url.RawQuery, s.url.Fragment = "", ""
	s.name = strings.TrimSuffix(path.Base(s.url.Path), ".git")
	if err := checkRef(r.Ref); err != nil {
		return s, err
	}
	if s.url.Scheme == "ssh" {
		s.project.hostKey, err = parseHostKeyPin(sshAddress(s.url), r.HostKey)
		return s, err
	}
	if r.Username != "" || r.Password != "" {
		s.url.User = url.UserPassword(cmp.Or(r.Username, s.url.User.Username(), "git"), r.Password)
		secret := cmp.Or(r.Password, r.Username) // some hosts take a token as the user name
		s.secrets = []string{secret, url.QueryEscape(secret)}
	}
	if r.CACert == "" {
		return s, nil
	}
	if s.project.rootCAs, err = x509.SystemCertPool(); err != nil {
		s.project.rootCAs = x509.NewCertPool()
	}
	if !s.project.rootCAs.AppendCertsFromPEM([]byte(r.CACert)) {
		return s, errors.New("the project's CA certificate is not in PEM format")
	}
	return s, nil
}

// explain replaces the remedy of an error that is worded for artifacts. If p is nil, it returns err.
func (p *projectAccess) explain(err error) error {
	if p == nil {
		return err
	}
	if e, ok := errors.AsType[deniedError](err); ok {
		return rewordedError{fmt.Sprintf("repository not found on %s, or it is private (%s): check the project's URL, user name and token", e.host, e.status), err}
	}
	if host, ok := errors.AsType[rejectedKeyError](err); ok {
		return rewordedError{string(host) + " rejected the project's SSH key: add the project's deploy key to the repository; `cluster project status NAME` shows it", err}
	}
	if limit, ok := errors.AsType[tooLargeError](err); ok {
		return rewordedError{"the download exceeds the limit of " + formatSize(int64(limit), -1), err}
	}
	switch {
	case errors.As(err, new(sshKeyError)):
		return rewordedError{"the project has no usable SSH key: use a private key without a passphrase, or an https:// URL", err}
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return rewordedError{"the server's certificate is signed by an unknown CA: add the CA certificate to the project's settings, or to the node's trust store", err}
	}
	return err
}

// projectError returns err as one line without credentials.
func (s source) projectError(err error) error {
	return rewordedError{oneline.Clean(s.redact(err).Error(), 1000), err}
}
