// This file applies the registry logins of namespaces to pulls, and keeps the images that were pulled
// with them from other jobs.

package image

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/cause"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/text/registryhost"
)

// Logins provides the credentials that `cluster registry login` has stored. It is safe for concurrent
// use, and nil has no logins.
//
// All jobs share a node's cached images. A repository is therefore restricted from its first pull with a
// login: a task gets a cached image of it only after the registry has accepted the task's credentials for
// that image.
type Logins struct {
	// Dir has a file for each restricted repository. It belongs to one runtime, whose image IDs it has.
	Dir string
	// Lookup returns a namespace's login, or nil. An error means that this is unknown.
	Lookup func(ctx context.Context, namespace, registry string) (*Credentials, error)

	locks   Locks        // by repository; held while its file changes, and during the pull that restricts it
	pulling sync.RWMutex // shared by pulls, and exclusive for Prune
}

// restriction is the file of a restricted repository.
type restriction struct {
	Repository string
	Salt       string  // the key for the hashes of tasks' credentials
	Grants     []grant // oldest first
}

// A grant records that the registry has accepted a holder's credentials for an image.
type grant struct{ ImageID, Holder string }

const (
	nodeHolder = "node" // the node's credentials or none, which all tasks have
	maxGrants  = 1024
)

func namespaceHolder(namespace string) string { return "namespace:" + namespace }

// holder names the credentials of a pull. auth is a login, a task's own, or nil.
func (r restriction) holder(namespace string, auth *Credentials) string {
	switch {
	case auth == nil:
		return nodeHolder
	case auth.isLogin():
		return namespaceHolder(namespace)
	}
	mac := hmac.New(sha256.New, []byte(r.Salt))
	fmt.Fprintf(mac, "%q %q", auth.Username, auth.Password)
	return fmt.Sprintf("task:%x", mac.Sum(nil))
}

// grants reports whether the holder may use an image, or if id is "", any image.
func (r restriction) grants(id, holder string) bool {
	return slices.ContainsFunc(r.Grants, func(g grant) bool { return g.Holder == holder && (id == "" || g.ImageID == id) })
}

func (c *Credentials) isLogin() bool { return c != nil && c.LoginRegistry != "" }

func (l *Logins) path(repository string) string {
	return filepath.Join(l.Dir, fmt.Sprintf("%x", sha256.Sum256([]byte(repository))))
}

// read reads a repository's file. If that is unreadable, the repository is restricted without grants.
func (l *Logins) read(repository string) (r restriction, restricted bool) {
	text, err := os.ReadFile(l.path(repository))
	if json.Unmarshal(text, &r) != nil {
		r = restriction{Repository: repository, Salt: rand.Text()}
	}
	return r, !errors.Is(err, fs.ErrNotExist)
}

func (l *Logins) write(r restriction) error {
	r.Grants = r.Grants[max(0, len(r.Grants)-maxGrants):]
	text, _ := json.Marshal(r) // it has only strings
	err := os.MkdirAll(l.Dir, 0o700)
	if err == nil {
		err = atomicfile.Write(l.path(r.Repository), text, atomicfile.SyncAll)
	}
	if err != nil {
		return fmt.Errorf("record the access to the images of %s: %w", r.Repository, err)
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

// AllowsCached reports whether a task may use the cached image with that ID without asking the registry.
// own is the task's auth block, or nil. While the servers are unreachable, a namespace keeps its access.
func (l *Logins) AllowsCached(ctx context.Context, namespace string, ref reference.Named, id string, own *Credentials) bool {
	return id != "" && l.allows(ctx, namespace, ref, id, own)
}

// AllowsArchive reports whether a task may load an archive under a name. That takes access to some image of
// the repository. If the registry has supplied the image id, which has the name now, it takes access to that.
func (l *Logins) AllowsArchive(ctx context.Context, namespace string, ref reference.Named, id string, own *Credentials) bool {
	if l == nil {
		return true
	}
	if r, _ := l.read(ref.Name()); !slices.ContainsFunc(r.Grants, func(g grant) bool { return g.ImageID == id }) {
		id = ""
	}
	return l.allows(ctx, namespace, ref, id, own)
}

func (l *Logins) allows(ctx context.Context, namespace string, ref reference.Named, id string, own *Credentials) bool {
	if l == nil {
		return true
	}
	r, restricted := l.read(ref.Name())
	if restricted && len(r.Grants) == 0 { // wait for the first pull, which lifts the restriction if it fails
		release, err := l.locks.Acquire(ctx, ref.Name())
		if err != nil {
			return false
		}
		r, restricted = l.read(ref.Name())
		release()
	}
	if !restricted || r.grants(id, nodeHolder) || !own.isLogin() && r.grants(id, r.holder(namespace, own)) {
		return true
	}
	if !r.grants(id, namespaceHolder(namespace)) {
		return false
	}
	login, err := l.For(ctx, namespace, ref)
	return login != nil || err != nil
}

// PullFunc pulls an image with the namespace's login, or if that is nil, with the task's or the node's
// credentials, and returns the image's ID. If verify is set, a cached image is not enough: the registry must
// grant access, or a peer must have the image as a public one.
type PullFunc func(login *Credentials, verify bool) (id string, err error)

// Pull calls pull for a task, and records the access that this has proved. own is as in AllowsCached.
func (l *Logins) Pull(ctx context.Context, namespace string, ref reference.Named, own *Credentials, pull PullFunc) error {
	if l == nil {
		_, err := pull(nil, false)
		return err
	}
	if own != nil {
		return l.pullAs(ctx, namespace, ref, own, nil, pull)
	}
	login, lookupErr := l.For(ctx, namespace, ref)
	err := l.pullAs(ctx, namespace, ref, nil, login, pull)
	if lookupErr != nil && errors.Is(err, driver.ErrInvalid) { // a retry may have the login
		return cause.Image(fmt.Errorf("%v; cannot get the namespace's registry login: %v", err, lookupErr))
	}
	return err
}

func (l *Logins) pullAs(ctx context.Context, namespace string, ref reference.Named, own, login *Credentials, pull PullFunc) error {
	if _, restricted := l.read(ref.Name()); !restricted && login == nil {
		_, err := pull(nil, false)
		return err
	}
	l.pulling.RLock()
	defer l.pulling.RUnlock()
	release, err := l.locks.Acquire(ctx, ref.Name())
	if err != nil {
		return err
	}
	r, restricted := l.read(ref.Name())
	if !restricted && login != nil {
		defer release()
		if err := l.write(r); err != nil { // before the image exists, in case of a crash
			return err
		}
		id, err := pull(login, false)
		if err != nil {
			return errors.Join(err, os.Remove(l.path(ref.Name())))
		}
		return l.addGrant(ref, id, namespace, login)
	}
	release()
	id, err := pull(login, restricted)
	if err != nil || !restricted {
		return err
	}
	if release, err = l.locks.Acquire(ctx, ref.Name()); err != nil {
		return err
	}
	defer release()
	return l.addGrant(ref, id, namespace, cmp.Or(own, login))
}

// addGrant needs the repository's lock.
func (l *Logins) addGrant(ref reference.Named, id, namespace string, auth *Credentials) error {
	r, _ := l.read(ref.Name())
	added := grant{id, r.holder(namespace, auth)}
	if slices.Contains(r.Grants, added) {
		return nil
	}
	r.Grants = append(r.Grants, added)
	return l.write(r)
}

// Prune removes the grants of the images that the runtime no longer has, and lifts the restriction of a
// repository that has no image left. list returns the names of all images by ID. Prune does nothing while
// a restricted image is being pulled.
func (l *Logins) Prune(list func() (map[string][]string, error)) error {
	if l == nil || !l.pulling.TryLock() {
		return nil
	}
	defer l.pulling.Unlock()
	files, _ := os.ReadDir(l.Dir) // it does not exist before the first pull with a login
	if len(files) == 0 {
		return nil
	}
	images, err := list()
	if err != nil {
		return err
	}
	cached := map[string]bool{} // by repository
	for _, name := range slices.Concat(slices.Collect(maps.Values(images))...) {
		if ref, err := Parse(name); err == nil {
			cached[ref.Name()] = true
		}
	}
	for _, file := range files {
		var r restriction
		path := filepath.Join(l.Dir, file.Name())
		if text, _ := os.ReadFile(path); json.Unmarshal(text, &r) != nil {
			continue // the next pull replaces it
		}
		before := len(r.Grants)
		r.Grants = slices.DeleteFunc(r.Grants, func(g grant) bool { _, exists := images[g.ImageID]; return !exists })
		if len(r.Grants) == 0 && !cached[r.Repository] {
			err = errors.Join(err, os.Remove(path))
		} else if len(r.Grants) < before {
			err = errors.Join(err, l.write(r))
		}
	}
	return err
}

// RestrictedArchiveError is for a task that loads an archive under a name that AllowsArchive denies.
func RestrictedArchiveError(ref reference.Named) error {
	return cause.Image(driver.Invalidf("load image %q: this node has pulled that repository with a registry login that the job lacks: give the image another name",
		reference.FamiliarString(ref)))
}

// LogIn checks the credentials at a registry, as `docker login` does. refused means that the registry
// has rejected them.
func (a Access) LogIn(ctx context.Context, registry string) (refused bool, err error) {
	if err = a.logIn(ctx, registry); isDenial(err) {
		return true, errors.New("the registry has rejected the credentials: check the user name, and the password or access token")
	}
	return false, err
}

func (a Access) logIn(ctx context.Context, registry string) error {
	e := &endpoint{registries: a.Registries, host: registry, apiPath: "/v2", auth: a.Credentials}
	defer e.close()
	if err := e.connect(ctx); err != nil {
		return err
	}
	return e.checkAuthorization(ctx)
}

func isDenial(err error) bool {
	return statusOf(err) == http.StatusUnauthorized || statusOf(err) == http.StatusForbidden
}

// TryAnonymously calls attempt with the credentials. If they are a namespace's login and access is denied, it
// calls it again with nil, so that an expired login does not block public images. See [IsLoginRejected].
func (a Access) TryAnonymously(ctx context.Context, ref reference.Named, attempt func(*Credentials) error) error {
	err := attempt(a.Credentials)
	deniedToEngine := statusOf(err) == 0 && IsMissing(err)
	if !a.Credentials.isLogin() || !isDenial(err) && !deniedToEngine {
		return err
	}
	anonymousErr := attempt(nil)
	if anonymousErr == nil || ctx.Err() != nil {
		return anonymousErr
	}
	loginErr := a.logIn(ctx, reference.Domain(ref)) // registries also deny access to an image that does not exist
	if !isDenial(loginErr) {
		return err
	}
	rejected := loginRejectedError{registryhost.Of(reference.Domain(ref)), loginErr}
	if isUnavailable(anonymousErr) { // the image may be public
		return appendError(anonymousErr, rejected)
	}
	return rejected
}

type loginRejectedError struct {
	registry string
	response error
}

func (e loginRejectedError) Unwrap() error { return e.response }

func (e loginRejectedError) Error() string {
	return fmt.Sprintf("registry %s has rejected the namespace's login (%v), and does not provide the image without a login: "+
		"renew the login with `cluster registry login %[1]s`", e.registry, e.response)
}

// IsLoginRejected reports whether an image is unavailable because the namespace's login is no longer valid.
func IsLoginRejected(err error) bool { return errors.As(err, new(loginRejectedError)) }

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
