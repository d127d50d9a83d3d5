// This file stores projects in meta keys.

package projects

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// Key identifies a project.
type Key struct{ Namespace, Name string }

func (k Key) String() string { return k.Namespace + "/" + k.Name }

// Command returns a `cluster project` command line for the project.
func (k Key) Command(verb string) string { return api.ProjectCommand(verb, k.Namespace, k.Name) }

// named completes the commands in a node's message, which does not know the project.
func (k Key) named(text string) string {
	return strings.NewReplacer("cluster project update NAME", k.Command("update"), "cluster project status NAME", k.Command("status")).Replace(text)
}

func parseKey(text string) Key {
	namespace, name, _ := strings.Cut(text, "/")
	return Key{namespace, name}
}

// Project is the value of a key with metakey.ProjectPrefix.
type Project struct {
	Key `json:"-"`

	// Settings is nil for a project that has only been planned.
	Settings *api.ProjectSettings `json:",omitempty"`
	Version  uint64               `json:",omitempty"` // of the settings and the owner; it only grows
	Owner    api.ProjectOwner     `json:",omitzero"`
	Paused   bool                 `json:",omitempty"`
	UploadID string               `json:",omitempty"`

	Secrets    []byte `json:",omitempty"` // encrypted secrets
	DeployKey  string `json:",omitempty"`
	HasWebhook bool   `json:",omitempty"`

	Fetch FetchStatus `json:",omitzero"`
	// Settled is the target of the last sync that was not interrupted. Failed has those of the syncs that
	// have failed. Neither is deployed automatically again.
	Settled Target   `json:",omitzero"`
	Failed  []Target `json:",omitempty"`
	// HeldCommit is the commit that a user has rolled back. No change of settings or values deploys it again.
	HeldCommit  string    `json:",omitempty"`
	LastSuccess time.Time `json:",omitzero"`
	// UsesValues means that the project's variable existed at LastSuccess.
	UsesValues bool `json:",omitempty"`
	// Deferred has the jobs that were stopped during the last sync. Starting one starts another sync.
	Deferred []string `json:",omitempty"`
	// Interruptions counts the interrupted runs since the last other one, which have lasted since then.
	Interruptions    int       `json:",omitempty"`
	InterruptedSince time.Time `json:",omitzero"`
	Runs             []Run     `json:",omitempty"` // newest first

	Updates         []api.ImageUpdate    `json:",omitempty"`
	UncheckedImages []api.UncheckedImage `json:",omitempty"`
	TriedDigests    []string             `json:",omitempty"` // those that a run has deployed, successfully or not
	// ImagesFailingSince is the first of the consecutive image checks that have failed. A leader of 0.4.0 leaves it zero.
	ImagesFailingSince time.Time `json:",omitzero"`
}

// FetchStatus is the outcome of the polls, as of the last one that had a new outcome.
type FetchStatus struct {
	Head         string    `json:",omitempty"`
	LastSuccess  time.Time `json:",omitzero"`
	Error        string    `json:",omitempty"`
	ErrorTime    time.Time `json:",omitzero"`
	FailingSince time.Time `json:",omitzero"`
}

// Target is everything that a sync deploys.
type Target struct {
	Commit  string `json:",omitempty"`
	Version uint64 `json:",omitempty"` // Project.Version
	Values  uint64 `json:",omitempty"` // the ModifyIndex of the project's variable
}

// secrets are a project's encrypted settings.
type secrets struct {
	api.GitCredentials
	// SuppliedBy was the owner when the credentials were stored. It is nil for a generated deploy key.
	SuppliedBy    *api.ProjectOwner `json:",omitempty"`
	WebhookSecret string            `json:",omitempty"`
}

// Source returns where the project's files come from. p can be nil.
func (p *Project) Source() api.ProjectSourceKind {
	switch {
	case p == nil || p.Settings == nil:
	case p.Settings.Git != nil:
		return api.SourceGit
	case p.UploadID != "":
		return api.SourceUpload
	}
	return api.SourceCLI
}

// Exists reports whether a project has a stored record.
func Exists(sn *state.Snapshot, key Key) bool { return sn.Meta(recordKey(key)) != nil }

func recordKey(key Key) string { return metakey.ProjectPrefix + key.String() }
func detailKey(key Key, runID string) string {
	return metakey.ProjectRunPrefix + key.String() + "/" + runID
}
func uploadKey(key Key, id string) string {
	return metakey.ProjectUploadPrefix + key.String() + "/" + id
}

// WatchKeys returns the keys for changes to any project's record or history.
func WatchKeys() []state.Key {
	return []state.Key{state.MetasKey(metakey.ProjectPrefix), state.MetasKey(metakey.ProjectHistoryPrefix)}
}

// RunWatchKeys returns the keys for changes to a run.
func RunWatchKeys(key Key, runID string) []state.Key {
	return []state.Key{state.MetaKey(recordKey(key)), state.MetaKey(detailKey(key, runID))}
}

// Read returns a copy of a project's record, or nil if there is none or it is unreadable.
func Read(sn *state.Snapshot, key Key) *Project {
	p := &Project{Key: key}
	if json.Unmarshal(sn.Meta(recordKey(key)), p) != nil {
		return nil
	}
	return p
}

// All returns the records of a namespace, which can be cluster.AllNamespaces, sorted.
func All(sn *state.Snapshot, namespace string) (all []*Project) {
	for _, key := range storedKeys(sn, metakey.ProjectPrefix, namespace) {
		if p := Read(sn, key); p != nil {
			all = append(all, p)
		}
	}
	return all
}

func storedKeys(sn *state.Snapshot, prefix, namespace string) (keys []Key) {
	within := prefix
	if namespace != cluster.AllNamespaces {
		within += namespace + "/"
	}
	for name := range sn.Metas(within) {
		keys = append(keys, parseKey(strings.TrimPrefix(name, prefix)))
	}
	return keys
}

// Edit is a change to one project, which is committed as a whole, and only if the project is unchanged.
type Edit struct {
	*Project
	Now time.Time

	sn      *state.Snapshot
	history History
	added   map[string][]byte // encrypted details and uploads, by meta key
	deleted bool
}

// NewEdit starts a change to a project, which need not exist.
func NewEdit(sn *state.Snapshot, key Key, now time.Time) *Edit {
	e := &Edit{Project: Read(sn, key), Now: now.UTC(), sn: sn, history: ReadHistory(sn, key), added: map[string][]byte{}}
	if e.Project == nil {
		if e.Project = (&Project{Key: key}); len(Jobs(sn, key)) == 0 {
			e.history = History{} // it is that of a removed project
		}
	}
	return e
}

// Delete removes the record with its runs and uploads. The history stays while there are jobs.
func (e *Edit) Delete() { e.deleted = true }

// Swaps returns the swaps that store the change, or none if nothing has changed. They also delete the
// details and uploads that nothing refers to any longer.
func (e *Edit) Swaps() (swaps []state.MetaSwap) {
	values := map[string][]byte{historyKey(e.Key): e.history.encode(), recordKey(e.Key): nil, confinedKey(e.Key): nil}
	var needed []string
	if !e.deleted && (e.Settings != nil || len(e.Runs) > 0) {
		values[recordKey(e.Key)], _ = json.Marshal(e.Project) // none of its types can fail
		if e.Source() != api.SourceCLI && !slices.Contains(e.Settings.Allow, api.OptInOtherProjects) {
			values[confinedKey(e.Key)] = []byte("1")
		}
		needed = append(needed, uploadKey(e.Key, e.UploadID))
		for _, run := range e.Runs {
			needed = append(needed, detailKey(e.Key, run.ID), uploadKey(e.Key, run.UploadID))
		}
		for _, r := range e.history.Revisions {
			needed = append(needed, uploadKey(e.Key, r.UploadID))
		}
	}
	for _, prefix := range []string{detailKey(e.Key, ""), uploadKey(e.Key, "")} {
		for name := range e.sn.Metas(prefix) {
			if !slices.Contains(needed, name) {
				values[name] = nil
			}
		}
	}
	for name, value := range e.added {
		if slices.Contains(needed, name) {
			values[name] = value
		}
	}
	for name, value := range values {
		if old := e.sn.Meta(name); !bytes.Equal(old, value) {
			swaps = append(swaps, state.MetaSwap{Key: name, Old: old, New: value})
		}
	}
	if name := recordKey(e.Key); len(swaps) > 0 && bytes.Equal(e.sn.Meta(name), values[name]) && values[name] != nil {
		swaps = append(swaps, state.MetaSwap{Key: name, Old: values[name], New: values[name]}) // only as a condition
	}
	lists.Sort(swaps, func(a, b state.MetaSwap) int { return strings.Compare(a.Key, b.Key) })
	return swaps
}

func confinedKey(key Key) string { return metakey.ProjectConfinedPrefix + key.String() }

// seal encrypts a value for one meta key.
func seal(sealer vars.Sealer, metaKey string, value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return sealer.SealSecret(metaKey, text)
}

// unseal is the inverse of seal. It leaves value unchanged if sealed is empty.
func unseal(sealer vars.Sealer, metaKey string, sealed []byte, value any) error {
	if len(sealed) == 0 {
		return nil
	}
	text, err := sealer.OpenSecret(metaKey, sealed)
	if err != nil {
		return fmt.Errorf("decrypt %s: %w", metaKey, err)
	}
	return json.Unmarshal(text, value)
}

func (p *Project) openSecrets(sealer vars.Sealer) (s secrets, err error) {
	err = unseal(sealer, recordKey(p.Key), p.Secrets, &s)
	return s, err
}

// remote returns the project's repository with its credentials.
func (p *Project) remote(sealer vars.Sealer) (*api.GitRemote, error) {
	s, err := p.openSecrets(sealer)
	return &api.GitRemote{GitSource: *p.Settings.Git, GitCredentials: s.GitCredentials}, err
}

// ReadUpload returns a stored source.
func ReadUpload(sn *state.Snapshot, sealer vars.Sealer, key Key, id string) (*api.ProjectUpload, error) {
	sealed := sn.Meta(uploadKey(key, id))
	if sealed == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "project %q has no such stored source: it keeps those of its recent runs and revisions", key.Name)
	}
	upload := new(api.ProjectUpload)
	return upload, unseal(sealer, uploadKey(key, id), sealed, upload)
}

// ReadDetail returns what a run has reported.
func ReadDetail(sn *state.Snapshot, sealer vars.Sealer, key Key, runID string) (*api.ProjectRunDetail, error) {
	detail := new(api.ProjectRunDetail)
	return detail, unseal(sealer, detailKey(key, runID), sn.Meta(detailKey(key, runID)), detail)
}

// valuesIndex returns the ModifyIndex of a project's variable, or 0.
func valuesIndex(sn *state.Snapshot, key Key) uint64 {
	r, err := vars.Find(sn, key.Namespace, api.ProjectVariablePath(key.Name))
	if err != nil || r == nil {
		return 0
	}
	v, err := r.Variable(sn, nil)
	if err != nil {
		return 0
	}
	return v.ModifyIndex
}

// NewID returns the ID of a run or an upload. Equal seeds give equal IDs.
func NewID(seed string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(seed)))[:12] }

// keepLast appends an element to a list of limited length, and drops the oldest.
func keepLast[T comparable](list []T, element T, limit int) []T {
	list = append(slices.DeleteFunc(list, func(other T) bool { return other == element }), element)
	return list[max(0, len(list)-limit):]
}
