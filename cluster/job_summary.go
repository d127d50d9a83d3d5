package cluster

// JobSummary counts a job's allocations by group and status.
type JobSummary struct {
	JobID     string
	Namespace string
	Summary   map[string]GroupSummary
	Children  ChildrenSummary // of a periodic or parameterized job
	Launches  *Launches       `json:",omitempty"` // nil unless the job is periodic
	// why a due launch is blocked; set only in responses for a single job
	HeldUp      string `json:",omitempty"`
	CreateIndex uint64 // of the job
	ModifyIndex uint64 // of the last change to the counts
}

// GroupSummary counts a group's stored allocations, including old versions and terminal ones.
// Queued counts those that the newest evaluation could not place.
type GroupSummary struct {
	Queued   int
	Complete int
	Failed   int
	Running  int
	Starting int
	Lost     int
	Unknown  int
}

// ChildrenSummary counts a job's child jobs by status.
type ChildrenSummary struct{ Pending, Running, Dead int }

// Add counts one more child job.
func (c *ChildrenSummary) Add(status string) {
	switch status {
	case JobStatusPending:
		c.Pending++
	case JobStatusRunning:
		c.Running++
	case JobStatusDead:
		c.Dead++
	}
}
