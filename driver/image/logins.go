// This file applies the registry logins of namespaces to pulls, and keeps the images that were pulled
// with them from other jobs.

package image

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Logins provides the credentials that `cluster registry login` has stored. It is safe for concurrent
// use, and nil has no logins.
//
// All jobs share a node's cached images. A repository is therefore restricted from its first pull with a
// login: a task gets a cached image of it only after the registry has accepted the task's credentials.
type Logins struct {
	// Dir has a file for each restricted repository, with one grant per line.
	Dir string
	// Lookup returns a namespace's login, or nil. An error means that this is unknown.
	Lookup func(ctx context.Context, namespace, registry string) (*Credentials, error)

	locks Locks // by repository; held while its file changes, and during the pull that restricts it
}

// A grant names credentials that the registry has accepted for a repository.
const (
	nodeGrant = "node" // the node's credentials or none, which all tasks have
	maxGrants = 64
)

func namespaceGrant(namespace string) string { return "namespace:" + namespace }

// taskGrant returns the grant of a task's own credentials, or "" for nil.
func taskGrant(ref reference.Named, own *Credentials) string {
	if own == nil {
		return ""
	}
	return fmt.Sprintf("task:%x", sha256.Sum256(fmt.Appendf(nil, "%q", []string{ref.Name(), own.Username, own.Password})))
}

func (l *Logins) path(ref reference.Named) string {
	return filepath.Join(l.Dir, fmt.Sprintf("%x", sha256.Sum256([]byte(ref.Name()))))
}

// grants reads a repository's file. If that is unreadable, the repository is restricted without grants.
func (l *Logins) grants(ref reference.Named) (all []string, restricted bool) {
	text, err := os.ReadFile(l.path(ref))
	return strings.Fields(string(text)), !errors.Is(err, fs.ErrNotExist)
}

func (l *Logins) writeGrants(ref reference.Named, all []string) error {
	err := os.MkdirAll(l.Dir, 0o700)
	if err == nil {
		err = atomicfile.Write(l.path(ref), []byte(strings.Join(all[max(0, len(all)-maxGrants):], "\n")), atomicfile.SyncAll)
	}
	if err != nil {
		return fmt.Errorf("record the access to image %q: %w", reference.FamiliarString(ref), err)
	}
	return nil
}

// For returns a namespace's login to the image's registry, or nil.
func (l *Logins) For(ctx context.Context, namespace string, ref reference.Named) (*Credentials, error) {
	if l == nil {
		return nil, nil
	}
	return l.Lookup(ctx, namespace, reference.Domain(ref))
}

// AllowsCached reports whether a task may use a cached image without asking the registry. own is the
// task's auth block, or nil. While the servers are unreachable, a namespace keeps its access.
func (l *Logins) AllowsCached(ctx context.Context, namespace string, ref reference.Named, own *Credentials) bool {
	if l == nil {
		return true
	}
	grants, restricted := l.grants(ref)
	if restricted && len(grants) == 0 { // wait for the first pull, which lifts the restriction if it fails
		release, err := l.locks.Acquire(ctx, ref.Name())
		if err != nil {
			return false
		}
		grants, restricted = l.grants(ref)
		release()
	}
	if !restricted || slices.Contains(grants, nodeGrant) || slices.Contains(grants, taskGrant(ref, own)) {
		return true
	}
	if !slices.Contains(grants, namespaceGrant(namespace)) {
		return false
	}
	login, err := l.For(ctx, namespace, ref)
	return login != nil || err != nil
}

// PullFunc pulls an image with the namespace's login, or if that is nil, with the task's or the node's
// credentials. If verify is set, it must fail unless the registry grants access.
type PullFunc func(login *Credentials, verify bool) error

// Pull calls pull for a task, and records the access that this has proved. own is as in AllowsCached.
func (l *Logins) Pull(ctx context.Context, namespace string, ref reference.Named, own *Credentials, pull PullFunc) error {
	if l == nil {
		return pull(nil, false)
	}
	if own != nil {
		return l.pullAs(ctx, ref, taskGrant(ref, own), nil, pull)
	}
	login, lookupErr := l.For(ctx, namespace, ref)
	if login != nil {
		return l.pullAs(ctx, ref, namespaceGrant(namespace), login, pull)
	}
	err := l.pullAs(ctx, ref, nodeGrant, nil, pull)
	if lookupErr != nil && errors.Is(err, driver.ErrInvalid) { // a retry may have the login
		return cause.Image(fmt.Errorf("%v; cannot get the namespace's registry login: %v", err, lookupErr))
	}
	return err
}

func (l *Logins) pullAs(ctx context.Context, ref reference.Named, grant string, login *Credentials, pull PullFunc) error {
	if _, restricted := l.grants(ref); !restricted && login == nil {
		return pull(nil, false)
	}
	release, err := l.locks.Acquire(ctx, ref.Name())
	if err != nil {
		return err
	}
	grants, restricted := l.grants(ref)
	if !restricted && login != nil {
		defer release()
		if err := l.writeGrants(ref, nil); err != nil { // before the image exists, in case of a crash
			return err
		}
		if err := pull(login, false); err != nil {
			return errors.Join(err, os.Remove(l.path(ref)))
		}
		return l.writeGrants(ref, []string{grant})
	}
	if login != nil && slices.Contains(grants, nodeGrant) { // the repository may have become private
		grants = slices.DeleteFunc(grants, func(g string) bool { return g == nodeGrant })
		err = l.writeGrants(ref, grants)
	}
	release()
	verify := restricted && !slices.Contains(grants, grant) && !slices.Contains(grants, nodeGrant)
	if err == nil {
		err = pull(login, verify)
	}
	if err != nil || !verify {
		return err
	}
	if release, err = l.locks.Acquire(ctx, ref.Name()); err != nil {
		return err
	}
	defer release()
	if grants, _ = l.grants(ref); slices.Contains(grants, grant) {
		return nil
	}
	return l.writeGrants(ref, append(grants, grant))
}

// RestrictedArchiveError is for a task that loads an archive under a name that AllowsCached denies.
func RestrictedArchiveError(ref reference.Named) error {
	return cause.Image(driver.Invalidf("load image %q: this node has pulled that repository with a registry login that the job lacks: give the image another name",
		reference.FamiliarString(ref)))
}

// LogIn checks the credentials at a registry, as `docker login` does. refused means that the registry
// has rejected them.
func (a Access) LogIn(ctx context.Context, registry string) (refused bool, err error) {
	e := &endpoint{registries: a.Registries, host: registry, apiPath: "/v2", auth: a.Credentials}
	defer e.close()
	if err = e.connect(ctx); err == nil {
		err = e.checkAuthorization(ctx)
	}
	if status := statusOf(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
		return true, errors.New("the registry has rejected the credentials: check the user name, and the password or access token")
	}
	return false, err
}

func (e *endpoint) checkAuthorization(ctx context.Context) error {
	u := url.URL{Scheme: e.scheme, Host: e.apiHost(), Path: e.apiPath + "/"}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	resp, err := doRequest(roundTripFunc(e.sendAuthorized), req)
	if err != nil {
		return err
	}
	defer discardBody(resp)
	if resp.StatusCode != http.StatusOK {
		return newStatusError(resp)
	}
	return nil
}
