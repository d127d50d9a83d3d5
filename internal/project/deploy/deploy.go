// Package deploy is the deployment engine: it makes a cluster run a project of any format.
//
// [Engine.Plan] only reads. [Engine.Apply] takes the project's lock, checks that the plan is confirmed
// and still current, and carries it out. There is no journal: the writes are ordered so that, after an
// interruption between any two, the next plan finds what is left to do in the cluster and the
// project's record.
//
// The engine neither prints nor asks. It reports through events, and a plan lists its questions.
//
// # The path of compose up
//
//  1. cmd/internal/commands/composecmd turns the flags into a project.Request, and
//     internal/project/composefile loads the files. Servers never load them, because env_file and
//     include can name any local file.
//  2. A project.Source translates the files into a Bundle: jobs, dependencies, volumes, secrets,
//     files and images. For Compose, jobspec/compose writes the jobs. The Record supplies earlier
//     decisions, such as image digests. Another format needs only another Source.
//  3. Engine.Plan finds the class or share of each volume, dry-runs each
//     job, asks the servers for the nodes of new volumes, and looks up images. It writes nothing.
//     The Plan can be stored as JSON: it has the steps, the confirmations that they need and the
//     expected indexes, but no secret values.
//  4. The CLI asks for the confirmations. Engine.Apply locks the record's variable, and refuses the
//     plan if the cluster or the files have changed. The CLI then plans again.
//  5. Apply builds images, and decides the jobs' actions again with the results. It stores the
//     record, creates or registers volumes, stops the project in Docker Engine
//     (cmd/internal/commands/composecmd/dockerproject), fills the volumes, pushes read-only files,
//     and removes orphans.
//  6. It stores each job's secrets and registers the job once its dependencies are ready. It waits
//     with blocking queries; only the results of health checks are polled, from the nodes. Finally
//     it removes the values and images that no kept version needs. The CLI prints its events.
//
// So that an interrupted run can be completed, a volume is recorded before it is created, and a job
// is purged after its secrets. TestNextRunCompletesInterruptedChange ends a run before and after
// every write.
package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

// Config configures an Engine.
type Config struct {
	Name, Namespace string // of the project
	Client          Client // may be nil if only Check is used
	Holder          string // describes this run to those that wait for its lock
	Terms           Terms
	// LockTimeout limits each wait for the lock of another run; 0 means no limit.
	LockTimeout time.Duration
	// OnEvent is called on the goroutine of the method that causes the event. It may be nil.
	OnEvent func(Event)
}

// Terms has the names under which users know the caller's options, for the remedies in messages.
type Terms struct {
	Name, NameKey      string // choose the project's name for one run, and in its files
	NameRemedy         string // avoids a job ID that is taken; "" means to use another project name
	Node               string // sets Request.Node
	Reseed             string // sets Request.Reseed
	InPlace, CopyPaths string // keep new paths in place, and do not
	FromDocker         string // sets Request.FromDocker
	// PurgeJob returns the command that removes a job. If nil, a generic one is used.
	PurgeJob func(cluster.JobKey) string
}

// Input is a project's content, and the means to check and ship it.
type Input struct {
	Source project.Source
	Files  *projectdir.Files
	// CheckTasks checks the driver configurations of a job. If nil, only the servers do. It is called
	// concurrently.
	CheckTasks func(*cluster.Job) (invalid, warnings cluster.Problems)
	Uploader   Uploader // Plan needs it only with Request.Reseed
	Builder    Builder  // only Apply needs it, for a plan with builds
	Docker     Docker   // may be nil
}

// Engine acts on one project. It is not safe for concurrent use, but any number of engines can act on
// the same project.
type Engine struct {
	config Config
	client Client       // config.Client, fenced while the lock is held
	lock   *projectLock // nil unless it is held
	// path is the variable with the record and the lock. Messages call what it protects subject.
	path, subject string

	jobs     map[string]api.JobListStub // all jobs of the namespace, by ID
	variable *cluster.Variable          // the record as stored
	record   project.Record
	warned   map[string]bool
}

// New returns an engine that has not read anything yet.
func New(c Config) *Engine {
	return &Engine{config: c, client: c.Client, record: project.Record{}.Clone(), warned: map[string]bool{},
		path: project.RecordPath(c.Name), subject: fmt.Sprintf("project %q", c.Name)}
}

func (e *Engine) query() api.Query { return api.Query{Namespace: e.config.Namespace} }

// Load reads the namespace's jobs and the project's record. The methods that plan or take the lock
// call it themselves; the others use what was last read.
func (e *Engine) Load(ctx context.Context) error {
	if err := e.LoadJobs(ctx); err != nil {
		return err
	}
	return e.loadRecord(ctx)
}

// LoadJobs is Load without the record. That suffices for Services and Status, and needs no permission
// to read variables.
func (e *Engine) LoadJobs(ctx context.Context) error {
	q := e.query()
	q.Params = map[string][]string{"meta": {"true"}}
	jobs, _, err := e.client.Jobs(ctx, q)
	if err != nil {
		return err
	}
	e.jobs = map[string]api.JobListStub{}
	for _, job := range jobs {
		e.jobs[job.ID] = job
	}
	return nil
}

// JobIDs returns the IDs of the project's jobs in the cluster, sorted.
func (e *Engine) JobIDs() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(e.jobs)), func(id string) bool { return !e.owns(id) })
}

func (e *Engine) owns(jobID string) bool {
	return e.jobs[jobID].Meta[project.MetaProject] == e.config.Name
}

func (e *Engine) isOneOff(jobID string) bool { return e.jobs[jobID].Meta[project.MetaOneOff] != "" }

func (e *Engine) serviceName(jobID string) string { return project.ServiceName(e.config.Name, jobID) }

// Orphans returns the project's jobs that are not declared, other than one-off jobs and those that a
// periodic or parameterized job has launched.
func (e *Engine) Orphans(declared []string) []string {
	return project.Orphans(slices.DeleteFunc(e.JobIDs(), func(id string) bool { return e.isOneOff(id) || e.jobs[id].ParentID != "" }), declared)
}

// FinishedOneOffs returns the project's one-off jobs whose containers have exited.
func (e *Engine) FinishedOneOffs() []string {
	return slices.DeleteFunc(e.JobIDs(), func(id string) bool { return !e.isOneOff(id) || e.jobs[id].Status != cluster.JobStatusDead })
}

func (e *Engine) nodeName(ctx context.Context, id cluster.ID) string {
	if n, _, err := e.client.Node(ctx, id, api.Query{}); err == nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

// submission returns the source of a job's version, or nil if it is not kept or may not be read.
func (e *Engine) submission(ctx context.Context, job *cluster.Job) (*api.JobSubmission, error) {
	source, _, err := e.client.JobSubmission(ctx, job.ID, job.Version, e.query())
	if err != nil && !isNotFound(err) && !isDenial(err) {
		return nil, fmt.Errorf("read the source of job %q: %w", job.ID, err)
	}
	return source, nil
}

func isNotFound(err error) bool { return cluster.CodeOf(err) == cluster.CodeNotFound }
