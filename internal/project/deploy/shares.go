// This file plans and applies the settings of a project's shared volumes, and registers their shares.

package deploy

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func currentSharing(stub api.VolumeStub) project.Sharing {
	have := project.Sharing{Access: stub.AccessMode, Failover: stub.Failover}
	if stub.Class == "" {
		have.Share = stub.Share
	}
	return have
}

// planSharing decides the changes to shared volumes, and refuses those that would fail.
func (p *planner) planSharing(ctx context.Context) error {
	var problems []project.Problem
	for _, v := range p.usedVolumes() {
		if v.External || !p.isShared(v.Name) {
			continue
		}
		change, err := p.sharingChange(ctx, v)
		if err != nil {
			return err
		}
		if p.sharing[v.Name] = change; change == nil {
			continue
		}
		reason, err := p.sharingObstacle(ctx, v, change)
		if err != nil {
			return err
		}
		if reason != "" {
			problems = append(problems, volumeProblem(v.Name, "%s", reason))
		}
	}
	return p.reportExplained(problems)
}

func (p *planner) sharingChange(ctx context.Context, v *project.Volume) (*project.SharingChange, error) {
	if p.isMissing(v.Name) {
		return &project.SharingChange{New: true, To: project.Sharing{}.Updated(v), Credentials: v.Share != nil}, nil
	}
	have := currentSharing(p.volumes[v.Name])
	if slices.Contains(p.record.Volumes, v.Name) && v.Path == "" {
		if v.Share == nil && have.Share != nil {
			p.warn(warning("volume %q stays the share %s, although the files do not say so: for a new volume, use another name", v.Name, have.Share))
		}
		if v.Access == "" && have.Access == project.MultiWriter {
			p.warn(warning("volume %q stays writable from several nodes, although the files do not say so: "+
				"set x-cluster.access to %s or single-node-multi-writer", v.Name, project.MultiWriter))
		}
		if v.Failover == "" && have.Failover == cluster.FailoverLease && !slices.ContainsFunc(p.classes, func(c api.StorageClass) bool {
			return c.Name == p.classOf(v) && c.Failover == cluster.FailoverLease
		}) {
			p.warn(warning("volume %q still fails over on the lease, although the files do not say so: set x-cluster.failover to lease or fenced", v.Name))
		}
	}
	changed, err := p.credentialsChanged(ctx, v)
	return project.ChangeSharing(have, v, changed), err
}

// sharingObstacle returns why the change cannot be made, or "".
func (p *planner) sharingObstacle(ctx context.Context, v *project.Volume, change *project.SharingChange) (string, error) {
	if change.Relocates() && !slices.Contains(p.record.Volumes, v.Name) {
		return fmt.Sprintf("it is the share %s, and project %q did not register it: give %s another name, or have an operator run %s",
			change.From.Share, p.config.Name, change.To.Share, p.registerCommand(v)), nil
	}
	if change.Registers() {
		if allowed, err := p.isOperator(ctx); err != nil || !allowed {
			return p.registrationDenied(v), err
		}
	}
	if !change.NeedsUnused() {
		return "", nil
	}
	view, _, err := p.client.Volume(ctx, p.volumes[v.Name].ID, p.query())
	if err != nil || len(view.Allocations) == 0 {
		return "", err
	}
	return fmt.Sprintf("its location and access mode cannot change while job %q uses it: stop its services first", view.Allocations[0].JobID), nil
}

// isOperator finds out, without writing, whether the caller may register shares. Listing backup
// destinations needs the same rights.
func (e *Engine) isOperator(ctx context.Context) (bool, error) {
	_, err := e.client.Destinations(ctx)
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return false, nil
	}
	return err == nil, err
}

func (e *Engine) registrationDenied(v *project.Volume) string {
	return fmt.Sprintf("registering a share, or changing its settings or credentials, needs the capabilities %s and %s: "+
		"have an operator run %s, and deploy again", api.WriteOperator, api.RegisterVolume, e.registerCommand(v))
}

func (e *Engine) registerCommand(v *project.Volume) string {
	command := "cluster volume register" + e.namespaceArgument()
	for _, word := range append([]string{"-name", v.Name}, v.StorageArgs()...) {
		command += " " + cluster.ShellWord(word)
	}
	return "`" + command + "`"
}

// No route returns a share's credentials. To notice a change in the files, the volume's variable has a
// slow, salted hash of them, and the share's revision at that time.
const (
	credentialsItem = "credentials"
	revisionItem    = "revision"
)

// credentialRounds is the cost of that hash. Tests lower it.
var credentialRounds = 600_000

func credentialItems(id cluster.ID, revision uint64, share *project.Share) (map[string]string, error) {
	hash, err := pbkdf2.Key(sha256.New, share.Username+"\x00"+share.Password, []byte(id.String()), credentialRounds, sha256.Size)
	return map[string]string{credentialsItem: fmt.Sprintf("%x", hash), revisionItem: strconv.FormatUint(revision, 10)}, err
}

func isSMB(v *project.Volume) bool { return v.Share != nil && v.Share.Type == cluster.ShareSMB }

// credentialsChanged reports whether an existing volume must get the credentials of the files. If the
// share was registered since they were noted, a caller who cannot do that relies on that registration.
func (p *planner) credentialsChanged(ctx context.Context, v *project.Volume) (bool, error) {
	if !isSMB(v) {
		return false, nil
	}
	stub := p.volumes[v.Name]
	stored, err := p.readVariable(ctx, p.volumeVariablePath(v.Name))
	if err != nil {
		return false, err
	}
	items, err := credentialItems(stub.ID, stub.Sharing.Revision, v.Share)
	p.staleCredentials[v.Name] = !maps.Equal(items, stored.Items)
	switch {
	case err != nil, items[credentialsItem] == stored.Items[credentialsItem]:
		return false, err
	case items[revisionItem] == stored.Items[revisionItem]:
		return true, nil
	case len(stored.Items) == 0 && !slices.Contains(p.record.Volumes, v.Name):
		return false, nil
	}
	allowed, err := p.isOperator(ctx)
	if err == nil && !allowed {
		p.warn(warning("volume %q keeps the credentials that an operator has registered, which cannot be compared with those in the files", v.Name))
	}
	return allowed, err
}

// applySharing carries out a step's SharingChange.
func (a *applier) applySharing(ctx context.Context, step project.VolumeStep, request *cluster.Volume) (*api.VolumeResponse, error) {
	change, v := step.Sharing, a.bundle.Volumes[step.Name]
	if request.Failover = change.To.Failover; change.To.Access != change.From.Access {
		request.RequestedCapabilities = []cluster.VolumeCapability{{AttachmentMode: "file-system", AccessMode: change.To.Access}}
	}
	if !change.Registers() {
		return a.client.CreateVolume(ctx, request)
	}
	var credentials *api.ShareCredentials
	if request.Share = change.To.Share; change.Credentials {
		credentials = &api.ShareCredentials{Username: v.Share.Username, Password: v.Share.Password}
	}
	resp, err := a.client.RegisterShare(ctx, request, credentials)
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		err = cluster.Errorf(cluster.CodeForbidden, "%s", a.registrationDenied(v))
	}
	return resp, err
}

// checkShares refuses a plan whose credentials would go to another share than the files now name.
func (a *applier) checkShares() error {
	for _, step := range a.plan.Volumes {
		v := a.bundle.Volumes[step.Name]
		if step.Sharing.Registers() && (v == nil || v.Share == nil || !v.Share.Equal(step.Sharing.To.Share)) || step.NoteCredentials && (v == nil || !isSMB(v)) {
			return stale("volume %q", step.Name)
		}
	}
	return nil
}

// noteCredentials runs after the shares are registered, so an interruption makes the next run do that again.
func (a *applier) noteCredentials(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		if !step.NoteCredentials {
			continue
		}
		view, _, err := a.client.Volume(ctx, a.volumeIDs[step.Name], a.query())
		if err == nil && view.Sharing != nil {
			var items map[string]string
			if items, err = credentialItems(view.ID, view.Sharing.Revision, a.bundle.Volumes[step.Name].Share); err == nil {
				err = a.storeVolumeItems(ctx, step.Name, items)
			}
		}
		if err != nil {
			return fmt.Errorf("record the credentials of volume %q: %w", step.Name, err)
		}
	}
	return nil
}
