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
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// joinPatience is how long an agent that wants to join tries before it ends; whoever started it may start it again.
const joinPatience = time.Minute

// keepToken leaves the join token for the agent proper where nobody else sees it, and reports whether this process should
// start itself anew, so that nobody sees the token in its command line or environment either.
func keepToken(dir datadir.Dir, source JoinSource, logger *slog.Logger) (startAnew bool, err error) {
	if source.Spec == "" {
		return false, nil
	}
	if link.HasIdentity(dir.Identity()) {
		if foreign(dir, source) {
			logger.Warn("the join token is for another cluster and has no effect: this node already belongs to a cluster; to join the other one, start with an empty -data-dir")
		}
		return source.visible(os.Getenv), nil
	}
	text, err := source.read()
	if err != nil {
		return false, err
	}
	if _, err := link.ParseToken(text); err != nil {
		return false, err
	}
	if err := link.WriteFile(dir.JoinToken(), []byte(strings.TrimSpace(text)+"\n")); err != nil {
		return false, fmt.Errorf("write join token: %w: %s", err, datadir.WriteAdvice)
	}
	return source.visible(os.Getenv), nil
}

// foreign reports whether the token can be read and is of another cluster than this node is.
func foreign(dir datadir.Dir, source JoinSource) bool {
	if source.Spec == "-" {
		return false // nobody may be there to type it
	}
	text, err := source.read()
	if err != nil {
		return false
	}
	token, err := link.ParseToken(text)
	if err != nil {
		return false
	}
	who, err := link.OpenIdentity(dir.Identity())
	return err == nil && pki.Fingerprint(who.Authority()) != token.Authority
}

// startAnew replaces this process by the same program without its join token. It returns only if that fails.
func startAnew(executable string, args []string) error {
	environment := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, EnvJoin+"=") })
	err := syscall.Exec(executable, append([]string{os.Args[0]}, withoutJoin(args)...), environment)
	return fmt.Errorf("re-execute to hide the join token: %w", err)
}

// join enters the cluster of the token that keepToken left, if this node belongs to none yet.
func (c *machineConfig) join(ctx context.Context) error {
	if link.HasIdentity(c.dir.Identity()) {
		os.Remove(c.dir.JoinToken()) // there is one only if this program was ended before it could remove it
		return nil
	}
	text, err := os.ReadFile(c.dir.JoinToken())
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
	id, err := c.dir.NodeID()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, joinPatience)
	defer cancel()
	who, err := link.Join(ctx, link.JoinConfig{Token: token, Node: id, Name: c.agent.Name, Role: joinRole(&c.agent, token.Role),
		Dir: c.dir.Identity(), Dial: c.dial, Logger: c.logger})
	if err != nil && cluster.CodeOf(err) == cluster.CodeUnavailable {
		return err // the token stays for the next start
	}
	if removed := os.Remove(c.dir.JoinToken()); removed != nil && err == nil {
		c.logger.Warn("cannot remove the used join token", "err", removed)
	}
	if err != nil {
		return err
	}
	c.logger.Info("joined the cluster as "+string(who.Role()), "node", id)
	return nil
}

// joinRole is what this node joins as. Without a word about roles in its configuration it is what the token is for.
func joinRole(c *config.Agent, token pki.Role) pki.Role {
	switch {
	case c.RolesUnsaid:
		return token
	case c.Server.Enabled.On():
		return pki.RoleServer
	}
	return pki.RoleClient
}
