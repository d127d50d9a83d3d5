// This file runs the operations on a share in a helper process.

package shares

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"regexp"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// envHelper makes `cluster agent` run RunHelper. Its value is the helper's role.
const envHelper = "CLUSTER_SHARE_HELPER"

const roleHelper, roleCopier = "helper", "copier"

// responseTimeout is how long a share may take to be mounted and checked.
const responseTimeout = 10 * time.Second

var (
	errNoResponse = errors.New("the server does not respond")
	errNotMounted = errors.New("it is not mounted")
)

// action is what a helper does.
type action string

const (
	actionMount   action = "mount"
	actionCheck   action = "check"
	actionCreate  action = "create"
	actionRemove  action = "remove"
	actionMark    action = "mark"
	actionTest    action = "test"
	actionFlush   action = "flush"
	actionUnmount action = "unmount"
)

// request is the input of a helper. It arrives on standard input, because it can have a password.
type request struct {
	Action      action
	Share       *cluster.Share
	Credentials *api.ShareCredentials // nil if the share must be mounted already
	MountPoint  string
	Temporary   bool // the share is not left mounted
	Force       bool // for actionUnmount

	VolumeID   cluster.ID
	Directory  string
	Marker     string // see api.ShareOperation
	Identity   cluster.ShareIdentity
	Parameters map[string]string
}

// result is the output of a helper.
type result struct {
	Identity cluster.ShareIdentity // after actionCreate; only Filesystem after actionCheck
	Failure  string                // a clause; "" after success
	Code     cluster.Code          // CodeRejected if the share is unchanged
	Stale    bool                  // the mount will never work again
}

func (r result) err() error {
	if r.Failure == "" {
		return nil
	}
	return cluster.Errorf(r.Code, "%s", r.Failure)
}

// RunHelper reports false unless this process is a helper, which performs requests until its input ends.
func RunHelper(ctx context.Context) bool {
	role := os.Getenv(envHelper)
	if role == "" {
		return false
	}
	unix.Umask(0o022)
	if role == roleCopier {
		runCopier(ctx)
		return true
	}
	requests, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for out := (result{}); results.Encode(out) == nil; { // the first result says that the helper is ready
		var r request
		if requests.Decode(&r) != nil || ctx.Err() != nil {
			break
		}
		out = perform(ctx, r)
	}
	return true
}

// descriptorPath matches the prefix that openShare.path adds.
var descriptorPath = regexp.MustCompile(`/proc/self/fd/\d+/`)

// perform carries out a request in this process.
func perform(ctx context.Context, r request) (out result) {
	var err error
	switch r.Action {
	case actionFlush:
		err = r.flush()
	case actionUnmount:
		err = r.unmount()
	default:
		out.Identity, err = r.performInShare(ctx)
	}
	if err == nil {
		return out
	}
	out.Failure, out.Code, out.Stale = descriptorPath.ReplaceAllString(err.Error(), "./"), cluster.CodeRejected, errors.Is(err, unix.ESTALE)
	switch {
	case out.Stale:
		out.Failure = "the server no longer has the directory that was mounted"
	case errors.Is(err, unix.EHOSTDOWN), errors.Is(err, unix.EAGAIN), errors.Is(err, unix.ETIMEDOUT):
		out.Failure = errNoResponse.Error()
	}
	if errors.Is(err, errPartlyRemoved) {
		out.Code = cluster.CodeUnavailable
	} else if cluster.CodeOf(err) == cluster.CodeInvalid {
		out.Code = cluster.CodeInvalid
	}
	return out
}

func (r *request) performInShare(ctx context.Context) (identity cluster.ShareIdentity, _ error) {
	s, err := r.open(ctx)
	if err != nil {
		return identity, err
	}
	defer s.Close()
	if r.Action == actionMark {
		return identity, r.markClass(s)
	}
	if err := r.checkClass(s); err != nil {
		return identity, err
	}
	switch r.Action {
	case actionMount:
		return identity, nil
	case actionTest:
		return identity, s.test()
	case actionRemove:
		return identity, r.remove(s)
	case actionCreate:
		if err := r.create(s); err != nil {
			return identity, err
		}
		return identify(s, r.Directory)
	}
	return cluster.ShareIdentity{Filesystem: s.filesystem}, r.check(s)
}

// helperSlot runs one helper at a time. It is held until the helper has exited, so helpers that cannot
// be killed do not pile up.
type helperSlot struct {
	perform func(context.Context, request) result
	busy    chan struct{}
}

func (m *Manager) newSlot() helperSlot { return helperSlot{m.perform, make(chan struct{}, 1)} }

// run returns after the timeout at the latest, and when ctx is done.
func (s helperSlot) run(ctx context.Context, timeout time.Duration, r request) result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	timedOut := result{Failure: errNoResponse.Error(), Code: cluster.CodeUnavailable}
	select {
	case s.busy <- struct{}{}:
	case <-ctx.Done():
		return timedOut
	}
	done := make(chan result, 1)
	go func() { // the agent does not wait for a helper that is stuck
		defer func() { <-s.busy }()
		done <- s.perform(ctx, r)
	}()
	select {
	case out := <-done:
		if out.Failure != "" && ctx.Err() != nil {
			return timedOut
		}
		return out
	case <-ctx.Done():
		return timedOut
	}
}
