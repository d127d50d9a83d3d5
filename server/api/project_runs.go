// This file implements the types and client of project runs. A run is a batch job that the leader
// creates, and that plans or deploys a project in a container.

package api

import (
	"context"
	"net/url"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes of project runs.
var (
	// ProjectRunCreate queues a run. Applying an upload makes the caller the project's owner.
	ProjectRunCreate = Route{Method: "PUT", Path: "/v1/project/{project}/run", Needs: SubmitJob, Kind: Write}
	// ProjectRunRead returns the run ?id. Its Detail also needs the capability read-logs.
	ProjectRunRead = Route{Method: "GET", Path: "/v1/project/{project}/run", Needs: ReadJob}
	// ProjectRunCancel stops the run ?id. The services that it has submitted continue.
	ProjectRunCancel = Route{Method: "DELETE", Path: "/v1/project/{project}/run", Needs: SubmitJob, Kind: Write}
	// ProjectRunReport stores the progress or the result of a run. Only the run's own task may call it.
	ProjectRunReport = Route{Method: "PUT", Path: "/v1/project/{project}/report", Needs: SubmitJob, Kind: Write}
	// SelfProjectRun returns the ProjectRunInput of the node's allocation ?alloc.
	SelfProjectRun = Route{Method: "GET", Path: "/v1/internal/node/{node}/project-run", Needs: ActAsNode, Global: true}
	// NodeGitResolve takes a GitRemote, and returns a GitHead. It starts no process.
	NodeGitResolve = Route{Method: "PUT", Path: "/v1/client/git/resolve", Needs: ActAsServer, Kind: OnNode, Global: true}
)

// The limits of a ProjectUpload.
const (
	MaxUploadBytes = 512 << 10 // of all names, contents and values
	MaxUploadFiles = 100
)

// ProjectUpload is a project's source, as it was pasted into the web UI. It is stored encrypted.
type ProjectUpload struct {
	ID     string            `json:",omitempty"` // set by the server
	Format ProjectFormat     `json:",omitempty"` // "" means that it is detected
	Files  map[string]string // by clean relative path
	// Env has values for interpolation. They override the items of the project's variable.
	Env map[string]string `json:",omitempty"`
}

// ProjectRunKind is what a run does.
type ProjectRunKind string

// The kinds of runs.
const (
	RunSync   ProjectRunKind = "sync"   // deploys the source
	RunDiff   ProjectRunKind = "diff"   // only plans that
	RunImages ProjectRunKind = "images" // deploys new digests of the running jobs' images, and reads no source
)

// ProjectRunTrigger is what has started a run.
type ProjectRunTrigger string

// The triggers.
const (
	TriggerUser     ProjectRunTrigger = "user"
	TriggerCommit   ProjectRunTrigger = "commit"
	TriggerSettings ProjectRunTrigger = "settings"
	TriggerValues   ProjectRunTrigger = "values" // the project's variable has changed
	TriggerRetry    ProjectRunTrigger = "retry"
	TriggerImages   ProjectRunTrigger = "images"
)

// ProjectRunState is how far a run has come, or how it has ended.
type ProjectRunState string

// The states of runs. All but the first two are final.
const (
	RunPending   ProjectRunState = "pending"
	RunRunning   ProjectRunState = "running"
	RunSucceeded ProjectRunState = "succeeded"
	// RunWaiting has changed nothing, because its plan needs confirmations. A new run can give them.
	RunWaiting ProjectRunState = "waiting"
	// RunRejected has changed no job, because the source is invalid, empty, not allowed or does not build.
	RunRejected ProjectRunState = "rejected"
	// RunRolledBack has failed, and has reverted all jobs that it had changed.
	RunRolledBack ProjectRunState = "rolled-back"
	// RunFailed has failed, and has left changed jobs behind; see ProjectRunResult.Kept.
	RunFailed ProjectRunState = "failed"
	// RunInterrupted has ended for a reason other than its source, such as an unreachable repository or a
	// lost node. Unlike the other failures, it is retried.
	RunInterrupted ProjectRunState = "interrupted"
	RunCanceled    ProjectRunState = "canceled"
)

// Done reports whether the state is final.
func (s ProjectRunState) Done() bool { return s != RunPending && s != RunRunning }

// ProjectConfirmation is a question to which a person must agree before a plan is applied.
type ProjectConfirmation struct {
	Kind, Question string
}

// ProjectRunOptions are the choices of the user who starts a run.
type ProjectRunOptions struct {
	Confirmed []ProjectConfirmation `json:",omitempty"`
	// ConfirmedCommit is the commit whose plan had those questions. They do not count for another.
	ConfirmedCommit string `json:",omitempty"`
	Reseed          bool   `json:",omitempty"` // copy changed files into their volumes again, and replace the Secrets of charts
	Rebuild         bool   `json:",omitempty"` // build images even if their inputs are unchanged
	Pull            bool   `json:",omitempty"` // use the newest digest of each tag
	// Images has, for RunImages, the new digest of each image name.
	Images map[string]string `json:",omitempty"`
}

// ProjectRunRequest is the body of ProjectRunCreate. For RunImages, the server fills in Images with the
// available digests, unless it is set.
type ProjectRunRequest struct {
	Kind ProjectRunKind
	ProjectRunOptions
	// Upload is a new source, and UploadID a stored one. With neither, the run reads the project's own.
	Upload   *ProjectUpload `json:",omitempty"`
	UploadID string         `json:",omitempty"`
	// Allow and Prune are the settings for an upload. They replace the stored ones when it is applied.
	Allow []ProjectOptIn `json:",omitempty"`
	Prune bool           `json:",omitempty"`
}

// ProjectRun is one attempt to plan or deploy a project.
type ProjectRun struct {
	ID       string
	Kind     ProjectRunKind
	Trigger  ProjectRunTrigger
	By       string `json:",omitempty"` // with TriggerUser
	JobID    string // the job is purged when the run ends
	UploadID string `json:",omitempty"`
	// Options, Allow and Prune are those at the time when it was queued.
	Options ProjectRunOptions `json:",omitzero"`
	Allow   []ProjectOptIn    `json:",omitempty"`
	Prune   bool              `json:",omitempty"`

	CreateTime time.Time
	EndTime    time.Time `json:",omitzero"`
	ProjectRunResult
	Detail *ProjectRunDetail `json:",omitempty"`
}

// ProjectRunResult is the status of a run.
type ProjectRunResult struct {
	State ProjectRunState
	// Message is one line: what the run does or waits for, or why it has not succeeded.
	Message string        `json:",omitempty"`
	Format  ProjectFormat `json:",omitempty"`
	Commit  *GitCommit    `json:",omitempty"`
	// Changes means that the plan changes something.
	Changes       bool                  `json:",omitempty"`
	Confirmations []ProjectConfirmation `json:",omitempty"` // those that the plan needs
	// Interruptible is set while the run only waits for long-running services. A newer commit may then
	// cancel it.
	Interruptible bool `json:",omitempty"`
	// Reverted has the jobs that were rolled back. Kept has those that were changed and were not, because
	// they write to a volume or cannot be reverted.
	Reverted, Kept []string `json:",omitempty"`
	// OutOfSync has a sentence for each part of the source that a successful run has left unapplied, such
	// as a stopped service, a job that is not pruned, or a changed file whose copy is in a volume.
	OutOfSync []string `json:",omitempty"`
	// Undeployed names the files and objects among those whose new content waits for a person.
	Undeployed []string `json:",omitempty"`

	// Awaits is set if a rejection can have a cause outside the source. A repository's is then retried.
	Awaits RejectionCause `json:",omitempty"`
	// Unchanged marks a sync that was skipped, because it had the inputs of the one before it, whose result holds.
	Unchanged bool `json:",omitempty"`
}

// RejectionCause is what can make a rejected source deployable without a change to it.
type RejectionCause string

// The causes.
const (
	CauseImage   RejectionCause = "image"   // a registry lacks an image, which CI may still be building
	CauseCluster RejectionCause = "cluster" // such as a node, an allowance, a port or a Secret
)

// ProjectRunDetail is what a run has printed and planned. It can quote the source, and is stored encrypted.
type ProjectRunDetail struct {
	Problems []SourceProblem `json:",omitempty"`
	Plan     []PlanStep      `json:",omitempty"`
	// Events only grows while the run lasts.
	Events []ProjectRunEvent `json:",omitempty"`
	// Error is the whole text of a failure, with the diagnosis or the end of a build's output, and the
	// commands that a person can choose from.
	Error string `json:",omitempty"`
}

// SourceProblem is an error or a warning about a project's files.
type SourceProblem struct {
	File  string `json:",omitempty"` // relative to the source
	Line  int    `json:",omitempty"`
	Key   string `json:",omitempty"`
	Text  string
	Fatal bool `json:",omitempty"`
}

// PlanStep is what a plan does with one object.
type PlanStep struct {
	Kind   string // service, volume, image, or a Kubernetes kind
	Name   string
	Action string           // create, update, restart, start, remove, build or unchanged
	JobID  string           `json:",omitempty"`
	Note   string           `json:",omitempty"`
	Diff   *cluster.JobDiff `json:",omitempty"`
}

// ProjectRunEvent is a line of a run's progress.
type ProjectRunEvent struct {
	Time time.Time
	Text string
}

// ProblemOptIn is in the plan of a run's job that cannot be registered without an opt-in, which is its subject.
const ProblemOptIn cluster.ProblemCode = "opt_in"

// MaxRunReport limits the JSON of a ProjectRunReport.
const MaxRunReport = 128 << 10

// ProjectRunReportRequest is the body of ProjectRunReport. It replaces the previous report.
type ProjectRunReportRequest struct {
	ProjectRunResult
	Detail ProjectRunDetail
	// Inputs is a digest of all that a sync has read, including secrets. It is stored encrypted.
	Inputs string `json:",omitempty"`
}

// ProjectRunSpec tells a run's task what to do. It has no credentials.
type ProjectRunSpec struct {
	ID, Project, Namespace string
	Kind                   ProjectRunKind
	Source                 ProjectSourceKind
	Settings               ProjectSettings
	ProjectRunOptions
	Env map[string]string `json:",omitempty"` // see ProjectUpload.Env
	// Baseline has the job versions to roll back to: those before this run, or before the unfinished runs
	// that preceded it.
	Baseline map[string]ProjectJobVersion `json:",omitempty"`
	Commit   *GitCommit                   `json:",omitempty"` // set by the node, which fetches it
	// HeldInputs are ProjectRunReportRequest.Inputs that must not be deployed again.
	HeldInputs []string `json:",omitempty"`
	// MissingSubmodules is set by the node too.
	MissingSubmodules []MissingSubmodule `json:",omitempty"`
}

// MissingSubmodule is a submodule that could not be fetched. The checkout has an empty directory without
// permissions in its place.
type MissingSubmodule struct {
	Path      string // relative to the repository's root
	Error     string // names the submodule, and has no credentials
	Temporary bool   `json:",omitempty"` // the cause is an outage, not a lack of access
}

// ProjectRunInput is what a node needs to start a run's task.
type ProjectRunInput struct {
	Spec ProjectRunSpec
	// At most one of these is set.
	Git   *GitRemote        `json:",omitempty"`
	Files map[string]string `json:",omitempty"`
}

// GitRemote is a repository with its credentials.
type GitRemote struct {
	GitSource
	GitCredentials
}

// GitHead is the result of a poll.
type GitHead struct {
	Commit string `json:",omitempty"` // the full hash; an annotated tag is peeled
	// HostKey is the SSH server's key as "TYPE BASE64". It is also set if authentication has failed.
	HostKey string `json:",omitempty"`
	// Error is set instead of Commit if the repository cannot be read. It has no credentials.
	Error      string        `json:",omitempty"`
	RetryAfter time.Duration `json:",omitempty"`
}

// CreateProjectRun queues a run.
func (c *Client) CreateProjectRun(ctx context.Context, name string, r ProjectRunRequest, q Query) (*ProjectRun, error) {
	return writeProject[ProjectRun](ctx, c, ProjectRunCreate, name, q, r)
}

// ProjectRun reads a run. It is a blocking query if q has an index.
func (c *Client) ProjectRun(ctx context.Context, name, id string, q Query) (*ProjectRun, Meta, error) {
	q.Params = url.Values{"id": {id}}
	return read[*ProjectRun](ctx, c, ProjectRunRead.URL(name), q)
}

// CancelProjectRun stops a run.
func (c *Client) CancelProjectRun(ctx context.Context, name, id string, q Query) error {
	q.Params = url.Values{"id": {id}}
	return c.changeProject(ctx, ProjectRunCancel, name, q, nil)
}

// ReportProjectRun stores the status of the caller's own run. After a final state, its token is invalid.
func (c *Client) ReportProjectRun(ctx context.Context, name string, r ProjectRunReportRequest, q Query) error {
	return c.changeProject(ctx, ProjectRunReport, name, q, r)
}
