// This file implements the types and client of projects: applications of several jobs.

package api

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of projects. A project exists while it has jobs or settings, however it was deployed.
var (
	ProjectsList = Route{Method: "GET", Path: "/v1/projects", Needs: ListJobs}
	ProjectRead  = Route{Method: "GET", Path: "/v1/project/{project}", Needs: ReadJob}
	// ProjectWrite stores a project's settings, and makes the caller its owner.
	ProjectWrite = Route{Method: "PUT", Path: "/v1/project/{project}", Needs: SubmitJob, Kind: Write}
	// ProjectDelete deletes the settings, stored sources and runs. Jobs and volumes stay.
	ProjectDelete = Route{Method: "DELETE", Path: "/v1/project/{project}", Needs: SubmitJob, Kind: Write}
	// ProjectPause and ProjectResume turn automatic runs off and on.
	ProjectPause  = Route{Method: "PUT", Path: "/v1/project/{project}/pause", Needs: SubmitJob, Kind: Write}
	ProjectResume = Route{Method: "PUT", Path: "/v1/project/{project}/resume", Needs: SubmitJob, Kind: Write}
	// ProjectCheck makes the leader poll the repository and look for image updates now.
	ProjectCheck = Route{Method: "PUT", Path: "/v1/project/{project}/check", Needs: SubmitJob, Kind: Write}
	// ProjectWebhook only starts a poll. It is authenticated by the signature of GitHub, GitLab, Bitbucket or Gitea.
	ProjectWebhook = Route{Method: "PUT", Path: "/v1/project/{project}/webhook", Needs: NeedsNothing, Kind: Write}

	ProjectRevisionsList = Route{Method: "GET", Path: "/v1/project/{project}/revisions", Needs: ReadJob}
	// ProjectRevisionCreate adds the current versions of the project's jobs to its history, unless the
	// newest revision has them.
	ProjectRevisionCreate = Route{Method: "PUT", Path: "/v1/project/{project}/revisions", Needs: SubmitJob, Kind: Write}
	// ProjectUploadRead returns the stored source ?id, or the newest one that was applied. It also needs
	// read access to the variables of the project and of its jobs.
	ProjectUploadRead = Route{Method: "GET", Path: "/v1/project/{project}/upload", Needs: ReadJob}

	// These act with the caller's permissions, and respond when the jobs are changed.
	ProjectStop     = Route{Method: "PUT", Path: "/v1/project/{project}/stop", Needs: SubmitJob, Kind: Local}
	ProjectStart    = Route{Method: "PUT", Path: "/v1/project/{project}/start", Needs: SubmitJob, Kind: Local}
	ProjectRollback = Route{Method: "PUT", Path: "/v1/project/{project}/rollback", Needs: SubmitJob, Kind: Local}
	// ProjectDown removes the project's jobs and their secrets. Volumes stay.
	ProjectDown = Route{Method: "PUT", Path: "/v1/project/{project}/down", Needs: SubmitJob, Kind: Local}
)

func projectRoutes() []Route {
	return []Route{ProjectsList, ProjectRead, ProjectWrite, ProjectDelete, ProjectPause, ProjectResume, ProjectCheck, ProjectWebhook,
		ProjectRevisionsList, ProjectRevisionCreate, ProjectUploadRead, ProjectStop, ProjectStart, ProjectRollback, ProjectDown,
		ProjectRunCreate, ProjectRunRead, ProjectRunCancel, ProjectRunReport, SelfProjectRun, NodeGitResolve, NodeImageCheck}
}

// ProjectVariablePath returns the path of the variable whose items are a project's values for
// interpolation and secrets.
func ProjectVariablePath(name string) string { return "projects/" + name }

// ProjectPage returns the path of a project's page in the web UI.
func ProjectPage(namespace, name string) string {
	return "/ui/projects/" + url.PathEscape(name+"@"+namespace)
}

// ProjectWebhookPath returns the path and query of a project's webhook.
func ProjectWebhookPath(namespace, name string) string {
	return ProjectWebhook.URL(name) + "?namespace=" + url.QueryEscape(namespace)
}

// ProjectCommand returns the command line of `cluster project` with a verb, for messages.
func ProjectCommand(verb, namespace, name string) string {
	if namespace != cluster.DefaultNamespace {
		verb += " -namespace=" + cluster.ShellWord(namespace)
	}
	return "cluster project " + verb + " " + cluster.ShellWord(name)
}

// HostKeyFingerprint returns the fingerprint of a GitSource.HostKey, as OpenSSH prints it.
func HostKeyFingerprint(key string) string {
	_, encoded, _ := strings.Cut(key, " ")
	blob, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(blob) == 0 {
		return key
	}
	sum := sha256.Sum256(blob)
	return "SHA256:" + base64.RawStdEncoding.EncodeToString(sum[:])
}

// ProjectFormat is the language of a project's files.
type ProjectFormat string

// The formats. In settings, "" means that it is detected from the files.
const (
	FormatCompose    ProjectFormat = "compose"
	FormatKubernetes ProjectFormat = "kubernetes"
	FormatJobs       ProjectFormat = "jobs"
)

// ProjectSourceKind is where a project's files come from.
type ProjectSourceKind string

// The kinds of sources.
const (
	SourceCLI    ProjectSourceKind = "cli" // `compose up` or `kube apply`; the cluster has no files
	SourceGit    ProjectSourceKind = "git"
	SourceUpload ProjectSourceKind = "upload"
)

// ProjectOptIn names something that a project's files may only use if an operator allows it.
type ProjectOptIn string

// The opt-ins.
const (
	OptInRawExec        ProjectOptIn = "raw_exec"
	OptInExec           ProjectOptIn = "exec" // the other drivers that run the host's binaries, and custom drivers
	OptInPrivileged     ProjectOptIn = "privileged"
	OptInHostPaths      ProjectOptIn = "host_paths"
	OptInHostNamespaces ProjectOptIn = "host_namespaces" // including the host's network
	OptInDevices        ProjectOptIn = "devices"
	OptInCapabilities   ProjectOptIn = "capabilities"
	OptInSecurityOpt    ProjectOptIn = "security_opt"
	OptInDriverOpts     ProjectOptIn = "driver_opts"
	OptInMacvlan        ProjectOptIn = "macvlan"
	OptInOtherProjects  ProjectOptIn = "other_projects" // their volumes, variables and images in the namespace
)

// ProjectOptIns returns all opt-ins.
func ProjectOptIns() []ProjectOptIn {
	return []ProjectOptIn{OptInRawExec, OptInExec, OptInPrivileged, OptInHostPaths, OptInHostNamespaces, OptInDevices,
		OptInCapabilities, OptInSecurityOpt, OptInDriverOpts, OptInMacvlan, OptInOtherProjects}
}

// ProjectSettings say how a project is deployed. They have no secrets. Zero values are defaults.
type ProjectSettings struct {
	Git *GitSource `json:",omitempty"` // nil unless the project is deployed from a repository

	Format   ProjectFormat `json:",omitempty"`
	Files    []string      `json:",omitempty"` // relative to GitSource.Path; none means the format's usual files
	Profiles []string      `json:",omitempty"` // of Compose

	// Prune removes the jobs that the files no longer define. Volumes are never removed.
	Prune bool `json:",omitempty"`
	// RollBackStateful also rolls back the services that write to a volume when a deployment fails.
	RollBackStateful bool `json:",omitempty"`
	// Timeout limits the wait for healthy services. The default is 10 minutes.
	Timeout time.Duration `json:",omitempty"`
	// Allow can only be set by a caller with the capability operator:write.
	Allow []ProjectOptIn `json:",omitempty"`

	Images ImageUpdatePolicy `json:",omitzero"`
}

// GitSource is a directory of a Git repository.
type GitSource struct {
	URL  string // https://, http://, ssh:// or user@host:path, without a password
	Ref  string `json:",omitempty"` // a branch, tag or full commit hash; "" is the default branch
	Path string `json:",omitempty"` // clean and relative; "" is the root
	// Interval is the time between polls. The default is a minute.
	Interval time.Duration `json:",omitempty"`
	// HostKey pins an SSH server's key, as "TYPE BASE64" or as a fingerprint "SHA256:…". If it is empty,
	// the key of the first connection is stored here.
	HostKey string `json:",omitempty"`
	CACert  string `json:",omitempty"` // PEM; trusted for HTTPS besides the node's CAs
}

// GitCredentials authenticate to a repository. No route for users returns them.
type GitCredentials struct {
	Username, Password string `json:",omitempty"` // for HTTPS
	SSHKey             string `json:",omitempty"` // a private key in PEM format
}

// ProjectWriteRequest is the body of ProjectWrite.
type ProjectWriteRequest struct {
	Settings ProjectSettings
	// Credentials replaces the stored ones. If nil, they are kept, unless the URL changes to another server,
	// or another user changes it. An SSH repository without a key gets a generated one.
	Credentials *GitCredentials `json:",omitempty"`
	// Create refuses to replace the settings of a project that has a repository.
	Create bool `json:",omitempty"`
	// CheckIndex, if it is not 0, must be the project's SettingsIndex.
	CheckIndex uint64 `json:",omitempty"`
	// OwnerToken is the accessor ID of a token that becomes the owner instead of the caller, which needs a
	// management token for that.
	OwnerToken string `json:",omitempty"`
	// RotateWebhookSecret creates or replaces the webhook's secret. Without one, webhooks are refused.
	RotateWebhookSecret bool `json:",omitempty"`
	Paused              bool `json:",omitempty"` // pauses the project; false leaves it as it is
}

// ProjectWriteResponse is the response of ProjectWrite.
type ProjectWriteResponse struct {
	DeployKey     string   `json:",omitempty"` // see Project.DeployKey
	WebhookSecret string   `json:",omitempty"` // only returned when it is created
	Warnings      []string `json:",omitempty"`
}

// ProjectOwner is the user whose current permissions limit a project's runs.
type ProjectOwner struct {
	Name  string
	Token string `json:",omitempty"` // an accessor ID; "" for an operator of a host
	// OnClient means that the operator called a client's agent. That suffices only while authentication
	// is not required.
	OnClient bool `json:",omitempty"`
}

// ProjectHealth summarizes a project or one of its services.
type ProjectHealth string

// The values of ProjectHealth.
const (
	ProjectEmpty     ProjectHealth = "empty" // it has no jobs
	ProjectHealthy   ProjectHealth = "healthy"
	ProjectDeploying ProjectHealth = "deploying"
	ProjectUnhealthy ProjectHealth = "unhealthy"
	ProjectStopped   ProjectHealth = "stopped"
	ProjectCompleted ProjectHealth = "completed"
)

// ProjectSyncState says whether a project runs what its source defines.
type ProjectSyncState string

// The values of ProjectSyncState. It is "" for a project without a stored source.
const (
	SyncInSync    ProjectSyncState = "in-sync"
	SyncOutOfSync ProjectSyncState = "out-of-sync"
	SyncRunning   ProjectSyncState = "syncing"
	SyncWaiting   ProjectSyncState = "waiting" // for a person's confirmation
	SyncFailed    ProjectSyncState = "failed"
)

// ProjectSummary is an element of ProjectsList.
type ProjectSummary struct {
	Name, Namespace string
	Source          ProjectSourceKind
	Location        string        `json:",omitempty"` // the repository's URL, or the directory of the last deployment
	Format          ProjectFormat `json:",omitempty"`
	Health          ProjectHealth
	Sync            ProjectSyncState `json:",omitempty"`
	SyncDetail      string           `json:",omitempty"` // why it is not in sync, in one line
	Paused          bool             `json:",omitempty"`
	// HealthyServices counts those of TotalServices that are healthy or have completed.
	HealthyServices, TotalServices int
	Commit                         *GitCommit `json:",omitempty"` // the deployed one
	DeployedAt                     time.Time  `json:",omitzero"`
	UpdateCount                    int        `json:",omitempty"` // of available image updates
}

// Project is the response of ProjectRead.
type Project struct {
	ProjectSummary
	// Settings and Owner are nil if none are stored.
	Settings      *ProjectSettings `json:",omitempty"`
	SettingsIndex uint64           `json:",omitempty"`
	Owner         *ProjectOwner    `json:",omitempty"`
	DeployKey     string           `json:",omitempty"` // the public SSH key, in authorized_keys format
	HasWebhook    bool             `json:",omitempty"`

	// Head is the repository's commit at LastFetch, the last successful poll.
	Head      string    `json:",omitempty"`
	LastFetch time.Time `json:",omitzero"`
	// FetchError is that of the last poll. Polls have failed since FetchFailingSince.
	FetchError        string    `json:",omitempty"`
	FetchFailingSince time.Time `json:",omitzero"`
	LastSuccess       time.Time `json:",omitzero"` // the end of the last run that has deployed the source

	Services []ProjectService
	Volumes  []ProjectVolume
	Problems []Problem
	// Runs has the recent runs without their Detail, newest first.
	Runs            []ProjectRun
	Updates         []ImageUpdate    `json:",omitempty"`
	UncheckedImages []UncheckedImage `json:",omitempty"`
	ImagesCheckedAt time.Time        `json:",omitzero"`
}

// ProjectService is one job of a project.
type ProjectService struct {
	Name, JobID      string
	Type             string // of the job
	Version          uint64
	Health           ProjectHealth
	Healthy, Desired int      // allocations
	Images           []string `json:",omitempty"`
	URLs             []string `json:",omitempty"` // of ingress routes, then of published ports
	// Drift is set if the job differs from the newest revision.
	Drift ProjectDrift `json:",omitempty"`
}

// ProjectDrift is how a job was changed outside of its project.
type ProjectDrift string

// The kinds of drift. A count that the autoscaler has changed is not drift.
const (
	DriftStopped ProjectDrift = "stopped"
	DriftEdited  ProjectDrift = "edited"
	DriftRemoved ProjectDrift = "removed"
)

// ProjectVolume is a volume that a project's jobs use.
type ProjectVolume struct {
	ID         cluster.ID
	Name       string
	Services   []string
	LastBackup time.Time `json:",omitzero"`
}

// GitCommit describes a commit. All of it is the repository's text, and must be escaped.
type GitCommit struct {
	Hash            string
	Subject, Author string    `json:",omitempty"`
	Time            time.Time `json:",omitzero"`
}

// ShortHash returns the abbreviation of a commit hash.
func ShortHash(hash string) string { return hash[:min(len(hash), 8)] }

// ProjectJobVersion identifies a version of a job. CreateIndex tells apart jobs of the same ID.
type ProjectJobVersion struct {
	Version, CreateIndex uint64
}

// ProjectRevision is a state of a project that can be rolled back to.
type ProjectRevision struct {
	Number   int
	Time     time.Time
	By       string
	Source   ProjectSourceKind
	Location string     `json:",omitempty"`
	Commit   *GitCommit `json:",omitempty"`
	UploadID string     `json:",omitempty"`
	// RollbackTo is the number of the revision that this one has restored, or 0.
	RollbackTo  int                          `json:",omitempty"`
	ImageUpdate bool                         `json:",omitempty"`
	Jobs        map[string]ProjectJobVersion // by ID
	Changed     []string                     `json:",omitempty"` // the jobs that differ from the previous revision
	// Obstacle is why a rollback to the revision would be refused, or "". It is not stored, and servers up
	// to 0.4.0 report none.
	Obstacle string `json:",omitempty"`
}

// ProjectRevisionRequest is the body of ProjectRevisionCreate.
type ProjectRevisionRequest struct {
	Location   string `json:",omitempty"`
	RollbackTo int    `json:",omitempty"`
}

// ProjectRollbackRequest is the body of ProjectRollback.
type ProjectRollbackRequest struct {
	Revision int  `json:",omitempty"` // 0 means the last one that differs from what runs
	DryRun   bool `json:",omitempty"`
}

// ProjectChange is the response of ProjectStop, ProjectStart, ProjectRollback and ProjectDown.
type ProjectChange struct {
	Jobs []string // the IDs of those that were changed
	// Revision is the one that a rollback restores. Stateful has those of Jobs that write to a volume,
	// whose data it does not restore.
	Revision int      `json:",omitempty"`
	Stateful []string `json:",omitempty"`
	// Values has the names of the interpolated and secret values that a rollback reverts, by job ID.
	Values   map[string][]string `json:",omitempty"`
	Warnings []string            `json:",omitempty"`
}

// Projects lists the projects of q's namespace, which can be cluster.AllNamespaces. It fails with
// CodeNotFound on servers up to version 0.3.0.
func (c *Client) Projects(ctx context.Context, q Query) ([]ProjectSummary, Meta, error) {
	return read[[]ProjectSummary](ctx, c, ProjectsList.Path, q)
}

// Project reads a project.
func (c *Client) Project(ctx context.Context, name string, q Query) (*Project, Meta, error) {
	return read[*Project](ctx, c, ProjectRead.URL(name), q)
}

// ProjectRevisions returns a project's history, newest first.
func (c *Client) ProjectRevisions(ctx context.Context, name string, q Query) ([]ProjectRevision, Meta, error) {
	return read[[]ProjectRevision](ctx, c, ProjectRevisionsList.URL(name), q)
}

// ProjectUpload returns a stored source; see ProjectUploadRead.
func (c *Client) ProjectUpload(ctx context.Context, name, id string, q Query) (*ProjectUpload, error) {
	q.Params = url.Values{"id": {id}}
	out, _, err := read[*ProjectUpload](ctx, c, ProjectUploadRead.URL(name), q)
	return out, err
}

func writeProject[T any](ctx context.Context, c *Client, route Route, name string, q Query, in any) (*T, error) {
	out := new(T)
	if _, err := c.do(ctx, route.Method, route.URL(name), q, in, out); err != nil {
		return nil, err
	}
	return out, nil
}

func (c *Client) changeProject(ctx context.Context, route Route, name string, q Query, in any) error {
	_, err := c.do(ctx, route.Method, route.URL(name), q, in, nil)
	return err
}

// WriteProject stores a project's settings.
func (c *Client) WriteProject(ctx context.Context, name string, r ProjectWriteRequest, q Query) (*ProjectWriteResponse, error) {
	return writeProject[ProjectWriteResponse](ctx, c, ProjectWrite, name, q, r)
}

// DeleteProject deletes a project's settings; see ProjectDelete.
func (c *Client) DeleteProject(ctx context.Context, name string, q Query) error {
	return c.changeProject(ctx, ProjectDelete, name, q, nil)
}

// PauseProject turns a project's automatic runs off or on.
func (c *Client) PauseProject(ctx context.Context, name string, paused bool, q Query) error {
	if paused {
		return c.changeProject(ctx, ProjectPause, name, q, nil)
	}
	return c.changeProject(ctx, ProjectResume, name, q, nil)
}

// CheckProject polls the repository and looks for image updates. With wait, it returns when that is done.
func (c *Client) CheckProject(ctx context.Context, name string, wait bool, q Query) error {
	q.Params = url.Values{"block": {strconv.FormatBool(wait)}}
	return c.changeProject(ctx, ProjectCheck, name, q, nil)
}

// CreateProjectRevision records a deployment in the project's history.
func (c *Client) CreateProjectRevision(ctx context.Context, name string, r ProjectRevisionRequest, q Query) error {
	return c.changeProject(ctx, ProjectRevisionCreate, name, q, r)
}

// StopProject stops all jobs of a project, dependents first.
func (c *Client) StopProject(ctx context.Context, name string, q Query) (*ProjectChange, error) {
	return writeProject[ProjectChange](ctx, c, ProjectStop, name, q, nil)
}

// StartProject starts the stopped jobs of a project, dependencies first.
func (c *Client) StartProject(ctx context.Context, name string, q Query) (*ProjectChange, error) {
	return writeProject[ProjectChange](ctx, c, ProjectStart, name, q, nil)
}

// RollBackProject reverts a project's jobs to a revision. It does not restore data.
func (c *Client) RollBackProject(ctx context.Context, name string, r ProjectRollbackRequest, q Query) (*ProjectChange, error) {
	return writeProject[ProjectChange](ctx, c, ProjectRollback, name, q, r)
}

// DownProject removes a project's jobs; see ProjectDown.
func (c *Client) DownProject(ctx context.Context, name string, q Query) (*ProjectChange, error) {
	return writeProject[ProjectChange](ctx, c, ProjectDown, name, q, nil)
}
