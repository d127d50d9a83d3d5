// This file implements the volume list, and the volume page with its backups.

package ui

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

const (
	volumesPerPage = 100
	backupsPerPage = 30
	// operationNoticeTime is how long the page shows that a backup or restore has succeeded.
	operationNoticeTime = 10 * time.Minute
)

func (h *handler) volumeRoutes() {
	h.pages.Handle("GET /ui/volumes", h.sharedPageHandler(showVolumes))
	h.pages.Handle("GET /ui/volumes/{volume}", h.pageHandler(showVolume))
	h.pages.Handle("POST /ui/volumes/{volume}/backup", h.pageHandler(backUpVolume))
	h.pages.Handle("POST /ui/volumes/{volume}/restore", h.pageHandler(restoreVolume))
	h.pages.Handle("GET /ui/volumes/{volume}/files", h.pageHandler(orBackup(showVolumeFiles, showBackupFiles)))
	h.pages.Handle("GET /ui/volumes/{volume}/download", h.pageHandler(orBackup(downloadVolumeFile, downloadBackupFile)))
	h.pages.Handle("POST /ui/volumes/{volume}/files", h.pageHandler(showBackupFiles)) // with the identity of an encrypted backup
	h.pages.Handle("POST /ui/volumes/{volume}/download", h.pageHandler(downloadBackupFile))
	h.pages.Handle("POST /ui/volumes/{volume}/release", h.pageHandler(releaseVolume))
}

func volumeURL(id cluster.ID) string { return "/ui/volumes/" + id.String() }

// volumeSummary is what both pages show of a volume.
type volumeSummary struct {
	Address         string
	Name, Namespace string
	State           string
	Condition       cluster.Condition
	NodeID          cluster.ID
	Node            string
	Class           string // "" for a registered share
	Share           string // "" unless it is shared
	Holders         string // the nodes with a claim on a shared volume
	Backup          cluster.VolumeBackup
	BackupSize      string
}

// summarizeVolume takes the result of volumestatus.FailingNodes as failing.
func summarizeVolume(s api.VolumeStub, node string, failing []*cluster.Node) volumeSummary {
	v := volumeSummary{Address: volumeURL(s.ID), Name: s.Name, Namespace: s.Namespace, NodeID: s.NodeID, Node: cmp.Or(node, s.NodeID.Short())}
	if v.Class = s.StorageClass(); s.Share != nil {
		v.Share, v.Holders = s.Share.String(), volumestatus.Holders(s.Sharing)
	}
	switch unreachable := volumestatus.Unreachable(s.ID, failing); {
	case s.NodeLost && s.Share != nil:
		v.State, v.Condition = "Unavailable: its share is unreachable", cluster.ConditionUnhealthy
	case unreachable != "":
		v.State, v.Condition = "Unreachable from "+unreachable, cluster.ConditionUnhealthy
	case s.NodeLost:
		v.State, v.Condition = "Unavailable: its node or disk has failed", cluster.ConditionUnhealthy
	case s.State == cluster.VolumeUnavailable:
		v.State, v.Condition = "Deletion incomplete", cluster.ConditionUnhealthy
	case s.ClassMove.Active():
		v.State, v.Condition = "Moving to class "+s.ClassMove.Class, cluster.ConditionChanging
	case s.Replication != nil:
		v.State, v.Condition = volumestatus.Summary(s.Replication)
		v.State = "Replicated: " + v.State
	case s.State == cluster.VolumeReady:
		v.State, v.Condition = "Ready", cluster.ConditionHealthy
	default:
		v.State, v.Condition = capitalize(string(s.State)), cluster.ConditionChanging
	}
	if s.Backup != nil {
		v.Backup, v.BackupSize = *s.Backup, formatSize(s.Backup.Bytes)
	}
	return v
}

// nodeNamesByID returns the node names by ID, or none if the user may not read nodes.
func (pr *pageRequest) nodeNamesByID(ctx context.Context) map[cluster.ID]string {
	nodes, _, _ := pr.Nodes(ctx, api.Query{Stale: true})
	names := map[cluster.ID]string{}
	for _, n := range nodes {
		names[n.ID] = n.Name
	}
	return names
}

type volumeListPage struct {
	Volumes    []volumeSummary
	All        int // before filtering
	Find       string
	Prev, Next string // URLs of the neighboring pages, or ""
}

func showVolumes(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	stubs, meta, err := v.Volumes(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	p, names := volumeListPage{All: len(stubs), Find: v.filterText()}, v.nodeNamesByID(ctx)
	var failing []*cluster.Node
	if slices.ContainsFunc(stubs, func(s api.VolumeStub) bool { return s.Share != nil }) {
		failing = volumestatus.FailingNodes(ctx, v.Client)
	}
	for _, s := range stubs {
		row, nodes := summarizeVolume(s, names[s.NodeID], failing), names[s.NodeID]
		if s.Share != nil {
			nodes = row.Holders
		}
		if hasText(p.Find, s.Name+"@"+s.Namespace, nodes, row.Class, row.Share) {
			p.Volumes = append(p.Volumes, row)
		}
	}
	lists.SortStable(p.Volumes, func(a, b volumeSummary) int { return strings.Compare(a.Name, b.Name) })
	p.Volumes, p.Prev, p.Next = paginate(p.Volumes, volumesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	return v.render("volumes", pageInfo{title: "Volumes", section: "volumes", topics: []string{api.TopicVolume, api.TopicNode}, index: meta.Index}, p)
}

// volumePage is the page of one volume.
type volumePage struct {
	volumeSummary
	ID          cluster.ID
	Path        string
	Created     int64
	NodeLost    bool
	Moving      bool
	Restore     cluster.RestoreAdvice // set with NodeLost
	Policy      string
	Tests       cluster.BackupTests
	TestSummary string // of Tests.Passed
	Users       []allocRow
	UsedBy      *allocRow // an allocation that prevents a restore, or nil
	UsedByName  string    // such as "job db" or "shop/db"
	MayChange   bool
	MayBrowse   bool               // its files, and those in its backups
	Stored      *api.StoredBackups // nil if the node was not asked or did not respond
	Error       string             // why it did not respond
	Due         int64              // of the next scheduled backup; 0 if unknown
	Backups     []backupRow
	Prev, Next  string
	Operation   *operationNotice
	Replicas    *replicaSection // nil unless it is replicated
	Sharing     *shareSection   // nil unless it is shared
	ClassMove   *cluster.ClassMove
	MoveStatus  string // describes ClassMove
	MoveFailure string // why the last move or conversion was canceled
}

type backupRow struct {
	Name      string
	At        int64
	Time      string
	Encrypted bool
	Remote    bool // the volume's node cannot read it
}

// operationNotice describes a requested backup or restore.
type operationNotice struct {
	Text      string
	Condition cluster.Condition
	At        int64
	Running   bool
}

func showVolume(v *pageRequest) error {
	id, err := cluster.ParseID(v.PathValue("volume"))
	if err != nil {
		return err
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	view, meta, err := v.Volume(ctx, id, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeUnavailable { // there is no leader
		view, meta, err = v.Volume(ctx, id, api.Query{Stale: true})
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound || cluster.CodeOf(err) == cluster.CodeForbidden { // a restore may have replaced it
		if op, _ := v.VolumeRecovery(ctx, v.URL.Query().Get("namespace"), id); op != nil && op.VolumeID != id {
			return v.redirect(volumeURL(op.VolumeID))
		}
	}
	if err != nil {
		return err
	}
	stub := api.VolumeStub{ID: id, Name: view.Name, Namespace: view.Namespace, NodeID: view.Holder(), State: view.State, NodeLost: view.NodeLost,
		Backup: view.Backup, Replication: view.Replication, Class: view.Class, Share: view.Share, Sharing: view.Sharing, ClassMove: view.ClassMove}
	var failing []*cluster.Node
	if view.Share != nil {
		failing = volumestatus.FailingNodes(ctx, v.Client)
	}
	p := volumePage{volumeSummary: summarizeVolume(stub, v.nodeNamesByID(ctx)[stub.NodeID], failing), ID: id, Path: view.HostPath, Created: view.CreateTime,
		NodeLost: view.NodeLost, Moving: view.Move != nil || view.ClassMove.Active(), Policy: view.BackupSchedule,
		ClassMove: view.ClassMove, MoveFailure: view.ConversionFailure}
	if p.Tests = view.History().Tests; p.Tests.Passed != nil {
		r := p.Tests.Passed
		text := "in " + testrestore.Round(r.Duration).String() + ": " + testrestore.Describe(r)
		p.TestSummary = strings.Join(append([]string{text}, r.Notes...), "; ")
	}
	if view.ClassMove != nil {
		p.MoveStatus = volumestatus.Move(view.ClassMove)
	}
	if view.Share != nil {
		if p.Sharing = v.describeShare(ctx, view.Volume, failing); p.Sharing.blocksFailover(view.Volume) {
			p.State, p.Condition = "Cannot fail over: a node that is down has its claim", cluster.ConditionUnhealthy
		}
	}
	if view.Replication != nil {
		p.Replicas = v.describeReplicas(ctx, view.Volume)
	}
	if p.NodeLost {
		p.Restore = view.RestoreAdvice(p.Node, v.now)
	}
	if view.Move != nil && !p.NodeLost {
		p.State, p.Condition = "Moving to another node", cluster.ConditionChanging
	}
	for i, a := range view.Allocations {
		row := newAllocRow(&view.Allocations[i])
		awaitsRestore := a.ClientStatus == cluster.ClientPending && view.IsRestoreTarget()
		if p.Users = append(p.Users, row); !a.ClientStatus.Terminal() && !p.NodeLost && !awaitsRestore {
			p.UsedBy = &row
		}
	}
	if a := p.UsedBy; a != nil {
		if p.UsedByName = v.jobName(ctx, cluster.JobKey{Namespace: a.Namespace, ID: a.JobID}); p.UsedByName == a.JobID {
			p.UsedByName = "job " + a.JobID
		}
	}
	if view.State == cluster.VolumeReady || view.Restore != nil {
		p.MayChange, _ = v.May(ctx, api.WriteVolume, view.Namespace, "")
		p.MayBrowse, _ = v.May(ctx, api.ReadFS, view.Namespace, "")
		v.addStoredBackups(ctx, &p)
	}
	if p.Operation != nil && p.Operation.Running { // its progress causes no events
		v.w.Header().Set("Refresh", "3")
	}
	topics := []string{api.TopicVolume, api.TopicAllocation, api.TopicNode}
	return v.render("volume", pageInfo{title: view.Name, section: "volumes", topics: topics, namespace: view.Namespace, index: meta.Index}, p)
}

// addStoredBackups adds the volume's backups, and its latest requested backup or restore.
func (pr *pageRequest) addStoredBackups(ctx context.Context, p *volumePage) {
	stored, err := pr.VolumeBackups(ctx, p.ID)
	if err != nil {
		p.Error = err.Error()
		return
	}
	p.Stored, p.Error, p.Operation = stored, stored.ListError, describeOperation(stored.Operation, pr.now)
	p.MayChange = p.MayChange && stored.Destination != "" && !p.Moving && !stored.Operation.Running()
	if !stored.Due.IsZero() {
		p.Due = stored.Due.UnixNano()
	}
	for _, b := range stored.Backups {
		p.Backups = append(p.Backups, backupRow{b.Name, b.At.UnixNano(), b.At.UTC().Format("2 Jan 2006 15:04:05 UTC"), b.Encrypted, b.Location != ""})
	}
	p.Backups, p.Prev, p.Next = paginate(p.Backups, backupsPerPage, parsePageNumber(pr.URL.Query().Get("page")), pr.URL)
}

// describeOperation returns nil if there is no operation, or if it succeeded some time ago.
func describeOperation(op *api.VolumeOperation, now time.Time) *operationNotice {
	if op == nil {
		return nil
	}
	doing, done, failed := "Backing up to ", "Saved and verified ", "The requested backup failed: "
	if op.Restore {
		doing, done, failed = "Restoring ", "Restored ", "The restore failed: "
	}
	if op.Verifying {
		doing = "Verifying "
	}
	warning := strings.Trim(op.Warning+"; "+op.JobWarning, "; ")
	switch {
	case op.Running():
		text := doing + op.Backup + ": " + formatSize(op.Bytes) + " so far. You can close this page."
		return &operationNotice{text, cluster.ConditionChanging, op.Started.UnixNano(), true}
	case op.Error != "":
		return &operationNotice{failed + op.Error, cluster.ConditionUnhealthy, op.Finished.UnixNano(), false}
	case warning != "":
		return &operationNotice{done + op.Backup + ", but " + warning, cluster.ConditionChanging, op.Finished.UnixNano(), false}
	case now.Sub(op.Finished) < operationNoticeTime:
		return &operationNotice{done + op.Backup + ": " + formatSize(op.Bytes), cluster.ConditionHealthy, op.Finished.UnixNano(), false}
	}
	return nil
}

func backUpVolume(v *pageRequest) error {
	return v.startVolumeOperation(v.CreateStoredBackup)
}

// restoreVolume replaces the volume's content, or a lost volume itself.
// The identity is only passed on, and no page shows it.
func restoreVolume(v *pageRequest) error {
	return v.startVolumeOperation(func(ctx context.Context, id cluster.ID) (*api.VolumeOperation, error) {
		req := api.VolumeRecoverRequest{Backup: v.PostFormValue("backup"), Lost: v.PostFormValue("lost") != ""}
		req.Identity, req.Replace = strings.TrimSpace(v.PostFormValue("identity")), !req.Lost
		if req.Lost || v.PostFormValue("remote") != "" {
			return v.RecoverVolume(ctx, id, req)
		}
		return v.RestoreStoredBackup(ctx, id, req.Backup, req.StoredBackupRestoreRequest)
	})
}

// startVolumeOperation returns to the volume's page, which shows the operation.
func (pr *pageRequest) startVolumeOperation(start func(context.Context, cluster.ID) (*api.VolumeOperation, error)) error {
	id, err := cluster.ParseID(pr.PathValue("volume"))
	if err != nil {
		return err
	}
	ctx, cancel := pr.withTimeout()
	defer cancel()
	if _, err := start(ctx, id); err != nil {
		return err
	}
	if namespace := pr.PostFormValue("namespace"); namespace != "" { // for finding the replacement
		return pr.redirect(volumeURL(id) + "?namespace=" + url.QueryEscape(namespace))
	}
	return pr.redirect(volumeURL(id))
}
