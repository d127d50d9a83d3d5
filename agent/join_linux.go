// This file joins the node to a cluster with a join token.

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/repair"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// joinTimeout is how long the agent tries to join before it exits. It can then be started again.
const joinTimeout = time.Minute

// saveJoinToken stores the join token in a private file for the agent. It reports whether this
// process must re-execute itself to remove the token from its command line or environment.
func saveJoinToken(dir datadir.Dir, source JoinSource, logger *slog.Logger) (needsReexec bool, err error) {
	if source.Spec == "" {
		return false, nil
	}
	if repair.HasIdentity(dir) {
		if isForOtherCluster(dir, source) {
			logger.Warn("the join token is for another cluster and has no effect: this node already belongs to a cluster; to join the other one, run `cluster leave` first")
		}
		return source.isExposed(os.Getenv), nil
	}
	text, err := source.read()
	if err != nil && link.HasIdentity(dir.Identity()) {
		return false, nil // the token of the first start is gone; the agent reports the damaged identity
	}
	if err != nil {
		return false, err
	}
	if _, err := link.ParseToken(text); err != nil {
		return false, err
	}
	if err := atomicfile.WriteConcurrent(dir.JoinToken(), []byte(strings.TrimSpace(text)+"\n"), atomicfile.SyncFile); err != nil {
		return false, fmt.Errorf("write join token: %w: %s", err, datadir.WriteAdvice)
	}
	return source.isExposed(os.Getenv), nil
}

// isForOtherCluster reports whether the token is readable and belongs to another cluster than this
// node.
func isForOtherCluster(dir datadir.Dir, source JoinSource) bool {
	if source.Spec == "-" {
		return false // reading stdin could block forever
	}
	text, err := source.read()
	if err != nil {
		return false
	}
	token, err := link.ParseToken(text)
	if err != nil {
		return false
	}
	identity, err := link.OpenIdentity(dir.Identity())
	return err == nil && pki.Fingerprint(identity.Authority()) != token.Authority
}

// reexec replaces this process with the same command without the join token. It returns only on
// failure.
func reexec(executable string, args []string) error {
	environment := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, EnvJoin+"=") })
	err := syscall.Exec(executable, append([]string{os.Args[0]}, withoutJoinFlag(args)...), environment)
	return fmt.Errorf("re-execute to hide the join token: %w", err)
}

// join joins the cluster with the token that saveJoinToken stored, unless the node is already a
// member.
func (o *options) join(ctx context.Context) error {
	if link.HasIdentity(o.dir.Identity()) {
		os.Remove(o.dir.JoinToken()) // exists only if a previous agent exited before removing it
		return nil
	}
	text, err := os.ReadFile(o.dir.JoinToken())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read join token: %w", err)
	}
	token, err := link.ParseToken(string(text))
	if err != nil {
		return err
	}
	return o.joinWith(ctx, token)
}

// joinWith joins the cluster, and removes the saved token unless another attempt can succeed.
func (o *options) joinWith(ctx context.Context, token link.Token) error {
	id, err := o.dir.NodeID()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	identity, err := link.Join(ctx, link.JoinConfig{Token: token, Node: id, Name: o.cfg.Name, Role: joinRole(&o.cfg, token.Role),
		Dir: o.dir.Identity(), Dial: o.dial, Logger: o.logger})
	if err != nil && cluster.CodeOf(err) == cluster.CodeUnavailable {
		return err // keep the token for the next start
	}
	if removeErr := os.RemoveAll(o.dir.JoinToken()); removeErr != nil && err == nil {
		o.logger.Warn("cannot remove the used join token", "err", removeErr)
	}
	if err != nil {
		return err
	}
	o.logger.Info("joined the cluster as "+string(identity.Role()), "node", id)
	return nil
}

// joinRole returns the role to join with. If the configuration sets no role, it is the token's.
func joinRole(c *config.Agent, token pki.Role) pki.Role {
	switch {
	case c.RolesUnsaid:
		return token
	case c.Server.Enabled.On():
		return pki.RoleServer
	}
	return pki.RoleClient
}
