// This file decides how a node returns to its cluster.

package repair

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// Options holds the operator's choices. At most one of Token, Snapshot and NewNode is set.
type Options struct {
	Token *link.Token
	Join  func(link.Token) error // joins under the ID in the directory; required with Token

	Snapshot   *backup.Archive
	Passphrase string
	Force      bool // use Snapshot although the node knows other servers, or NewNode although it has replicas

	NewNode bool // give up the node's identity

	Unattended bool // no operator has requested the repair
}

// planner builds a Plan.
type planner struct {
	*Plan
	dir    datadir.Dir
	server server.OfflineDir

	identity    identity // as it is after the planned steps
	hasIdentity bool     // it is valid
	id          cluster.ID
	role        pki.Role // "" if unknown

	raft         server.DirCondition
	epoch        uint64
	otherServers int
}

func (p *planner) add(path, problem, action string, run func() error) {
	p.Steps = append(p.Steps, Step{p.relative(path), problem, action, run})
}

// Inspect returns the plan for a directory, and changes nothing. No agent may use the directory
// until the plan is applied.
func Inspect(dir datadir.Dir, o Options) (*Plan, error) {
	p := &planner{Plan: &Plan{DataDir: filepath.Clean(string(dir)), Steps: []Step{}}, dir: dir, server: server.OfflineDir(dir.Server())}
	p.checkDisposableFiles()
	p.checkEngine()
	if p.server.IsRestoring() { // the next start replaces the identity and the Raft data
		return p.Plan, nil
	}
	if err := p.checkIdentity(); err != nil {
		return nil, fmt.Errorf("check identity: %w", err)
	}
	hasRun := exists(dir.Nodes())
	if !p.hasIdentity && !hasRun && !p.server.HasHistory() && !link.HasIdentity(dir.Identity()) { // not a member
		if p.id.IsZero() && exists(dir.NodeIDFile()) {
			p.discard(dir.NodeIDFile(), "the agent generates a new ID")
		}
		return p.Plan, nil
	}
	err := p.inspectRaft(hasRun)
	switch {
	case err != nil:
	case o.Unattended && p.raft.Lost != nil && p.raft.ReadErr != nil:
		// A storage outage can hit all servers at once, and none may give up intact data for it.
		p.Blocked = fmt.Sprintf("the Raft data cannot be read: %v: check the disk and start the agent again; "+
			"if the error persists, run `%s`", p.raft.ReadErr, p.command(""))
	case o.NewNode:
		p.planNewNode(o)
	case p.id.IsZero():
		p.Blocked = fmt.Sprintf("the node's ID and certificate are lost: write its ID from `cluster node status -verbose` "+
			"to %s, and run `%s`", dir.NodeIDFile(), p.command("-join TOKEN"))
	case o.Snapshot != nil:
		err = p.planRestore(o)
	case o.Token != nil:
		p.planJoin(o)
	case !p.hasIdentity:
		p.Blocked = "the node's key or certificates are damaged or missing: " + p.identityAdvice()
	default:
		p.planRaft()
	}
	return p.Plan, err
}

// command returns a command line that repairs this directory.
func (p *planner) command(flags string) string {
	return datadir.Dir(p.DataDir).RepairCommand(flags)
}

func (p *planner) identityAdvice() string {
	if p.role == pki.RoleServer && p.otherServers == 0 {
		return p.soleServerAdvice()
	}
	remove, role := "", pki.RoleClient
	if _, err := pki.SelfSigned([]byte(p.identity[nodeKey])); err != nil {
		remove = fmt.Sprintf("`cluster operator member remove %s` and ", p.id)
	}
	if p.role != "" {
		role = p.role
	}
	return fmt.Sprintf("run %s`cluster join-token %s` on a server; then stop this agent and run `%s`, which keeps the volumes",
		remove, role, p.command("-join TOKEN"))
}

func (p *planner) soleServerAdvice() string {
	return fmt.Sprintf("this node knows no other server: stop its agent and restore a cluster snapshot with `%s`, which keeps "+
		"the volumes; `cluster node repair -h` shows what to do without a snapshot", p.command("-snapshot FILE"))
}

func (p *planner) inspectRaft(hasRun bool) error {
	if p.role != pki.RoleServer {
		return nil
	}
	known, err := peers.Open(peers.Config{File: p.dir.Nodes(), Self: p.id, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	_ = known.Seed(p.dir.Identity()) // checkDisposableFiles handles a damaged list
	p.epoch = known.NewestEpoch()
	p.otherServers = len(slices.DeleteFunc(slices.Clone(known.Servers()), func(id cluster.ID) bool { return id == p.id }))
	p.raft, err = p.server.Inspect(hasRun, p.epoch)
	return err
}

func (p *planner) planRaft() {
	lost, badEpoch := p.raft.Lost, p.raft.BadEpoch
	if lost == nil && badEpoch != "" && p.otherServers > 0 {
		lost = errors.New("its epoch is unknown")
	}
	log := filepath.Join(p.dir.Server(), "raft.db")
	switch {
	case lost != nil && p.otherServers == 0:
		p.Blocked = fmt.Sprintf("the Raft log %s is unusable: %v: %s", log, lost, p.soleServerAdvice())
		return
	case p.raft.Rejoining && p.otherServers == 0:
		p.Blocked = "the Raft data was set aside: " + p.soleServerAdvice()
		return
	case lost != nil:
		p.add(log, lost.Error(), "set the Raft data aside; the server is removed from Raft and rejoins as a non-voter",
			func() error { return p.server.ResetRaft(p.setAside) })
	default:
		for _, path := range p.raft.BadSnapshots {
			p.discard(path, "the log or another snapshot has its entries")
		}
	}
	if badEpoch != "" {
		p.add(badEpoch, describe(badEpoch), "restore it from the address cache", func() error {
			return errors.Join(p.setAside(badEpoch), p.server.WriteEpoch(p.epoch))
		})
	}
}

// planJoin plans to join again under the node's ID. The servers accept that only with the node's key,
// or after an operator has removed the node.
func (p *planner) planJoin(o Options) {
	authority, err := pki.ParseCertificate([]byte(p.identity[caCert]))
	switch {
	case err == nil && pki.Fingerprint(authority) != o.Token.Authority:
		p.Blocked = "the join token is for another cluster: create one in this node's cluster"
		return
	case p.role != "" && p.role != o.Token.Role:
		p.Blocked = fmt.Sprintf("this node is a %s: use a token from `cluster join-token %[1]s`", p.role)
		return
	case o.Token.Role == pki.RoleServer && (err != nil || p.role == "") && p.raft.Lost == nil:
		p.raft.Lost = errors.New("it is not known to belong to the token's cluster")
	}
	problem := "damaged"
	if p.hasIdentity {
		problem = "none"
	}
	p.add(p.dir.Identity(), problem, "join again as node "+p.id.Short(), func() error {
		if err := p.setAsideIdentity(); err != nil {
			return err
		}
		return o.Join(*o.Token)
	})
	p.otherServers++ // the token's
	p.planRaft()
}

func (p *planner) planRestore(o Options) error {
	authority, err := pki.ParseCertificate([]byte(p.identity[caCert]))
	switch {
	case p.role != pki.RoleServer:
		p.Blocked = "this node is not a server: restore the snapshot on a server"
	case err == nil && string(pki.PEM(authority)) != o.Snapshot.Authority:
		p.Blocked = fmt.Sprintf("the snapshot belongs to cluster %s, but this node belongs to cluster %s", o.Snapshot.Cluster, pki.ClusterID(authority))
	case p.hasIdentity && p.raft.Lost == nil && !p.raft.Rejoining:
		p.Blocked = "the Raft data is intact: to return to a snapshot, start the agent and run `cluster operator snapshot restore`"
	case p.otherServers > 0 && !o.Force:
		p.Blocked = "the snapshot would replace the newer state of the other servers: omit -snapshot to rejoin them, " +
			"or add -force if all of them have lost their data"
	}
	if p.Blocked != "" {
		return nil
	}
	found, err := p.server.OpenBackup(o.Snapshot, o.Passphrase)
	if err != nil {
		return err
	}
	action := fmt.Sprintf("restore the snapshot of %s; later changes to the cluster state are lost", o.Snapshot.At.Format(time.RFC3339))
	p.add(p.dir.Server(), "unusable", action, func() error {
		if err := p.server.ResetRaft(p.setAside); err != nil {
			return err
		}
		identity, err := p.openOrIssueIdentity(found.Authority)
		if err != nil {
			return err
		}
		return p.server.StageRestore(identity, o.Snapshot, found, p.epoch)
	})
	return nil
}

func (p *planner) openOrIssueIdentity(authority *pki.Authority) (*link.Identity, error) {
	if !p.hasIdentity {
		key, public, err := pki.NewKey()
		if err != nil {
			return nil, err
		}
		certificate, err := authority.Issue(p.id, pki.RoleServer, public, time.Now())
		if err = errors.Join(err, p.setAsideIdentity()); err != nil {
			return nil, err
		}
		if err := link.WriteIdentity(p.dir.Identity(), authority.PEM(), key, certificate); err != nil {
			return nil, err
		}
	}
	return link.OpenIdentity(p.dir.Identity())
}

// planNewNode plans what `cluster leave` does to the directory, which also keeps -bootstrap from
// taking effect unnoticed.
func (p *planner) planNewNode(o Options) {
	switch replicas, err := os.ReadDir(replica.Dir(p.dir.Volumes())); {
	case o.Force:
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		p.Blocked = fmt.Sprintf("cannot check whether the node has replicas of volumes: %v: check the disk, or add -force", err)
		return
	case len(replicas) > 0:
		p.Blocked = "the node has replicas of volumes, which it cannot use under a new ID: keep its ID with -join or -snapshot; " +
			"or check with `cluster volume status` that each volume has a current replica on another node, and add -force"
		return
	}
	var from cluster.ID
	if authority, err := pki.ParseCertificate([]byte(p.identity[caCert])); err == nil {
		from = pki.ClusterID(authority)
	}
	p.BootstrapGuard = p.dir.LeftFile()
	p.add(p.dir.Identity(), "none", "delete the node's key, and move its state to left/; the volumes stay on the disk", func() error {
		if err := errors.Join(os.RemoveAll(p.dir.JoinToken()), p.dir.BeginLeaving(from, time.Now())); err != nil {
			return err
		}
		return p.dir.FinishLeaving()
	})
}
