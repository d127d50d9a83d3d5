// This file creates the child jobs of periodic and parameterized jobs.

package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The values of ParameterizedJobConfig.Payload.
const (
	PayloadOptional  = "optional"
	PayloadRequired  = "required"
	PayloadForbidden = "forbidden"
)

const (
	// MaxPayload limits the payload of a dispatch, in bytes.
	MaxPayload = 16 << 10
	// maxDispatchName limits the ID prefix and the idempotency token of a dispatch.
	maxDispatchName = 128
)

// IsPeriodic reports whether the job has a schedule.
func (j *Job) IsPeriodic() bool { return j.Periodic != nil }

// IsParameterized reports whether the job is a template for "job dispatch". A dispatched child
// keeps the block but is not parameterized.
func (j *Job) IsParameterized() bool { return j.ParameterizedJob != nil && !j.Dispatched }

// IsTemplate reports whether the job is periodic or parameterized. Such a job only launches child
// jobs, and has no evaluations or allocations. Stopping it does not stop its children, and it is
// garbage collected after them.
func (j *Job) IsTemplate() bool { return j.IsPeriodic() || j.IsParameterized() }

// IsPeriodicActive reports whether the job is currently launched on a schedule. A job that is also
// parameterized is not, but its dispatched children are.
func (j *Job) IsPeriodicActive() bool {
	return j.IsPeriodic() && j.Periodic.Enabled && !j.Stop && !j.IsParameterized()
}

// periodicSuffix separates the parent's ID from the launch time in a periodic child's ID.
const periodicSuffix = "/periodic-"

// PeriodicLaunch returns the child job for a scheduled time, in unix seconds.
func (j *Job) PeriodicLaunch(slot int64) *Job {
	launch := j.newChild(fmt.Sprintf("%s%s%d", j.ID, periodicSuffix, slot))
	launch.Periodic = nil
	return launch
}

// newChild returns a shallow copy of the job as a child with the given ID.
func (j *Job) newChild(id string) *Job {
	launch := *j
	launch.ID, launch.Name, launch.ParentID = id, id, j.ID
	launch.DispatchIdempotencyToken, launch.VersionTag = "", nil
	return &launch
}

// Dispatch holds the parameters for dispatching a parameterized job.
type Dispatch struct {
	Payload  []byte
	Meta     map[string]string
	Prefix   string // inserted after "dispatch-" in the child's ID; optional
	Token    string // idempotency token: dispatches with the same token create one child; optional
	Priority int    // 1..100; 0 keeps the job's priority
}

// DispatchLaunch returns the child job for a dispatch. random becomes part of its ID.
func (j *Job) DispatchLaunch(d Dispatch, now time.Time, random uint32) (*Job, error) {
	if err := j.checkDispatch(d); err != nil {
		return nil, err
	}
	prefix := ""
	if d.Prefix != "" {
		prefix = d.Prefix + "-"
	}
	launch := j.newChild(fmt.Sprintf("%s/dispatch-%s%d-%08x", j.ID, prefix, now.Unix(), random))
	launch.Dispatched, launch.DispatchIdempotencyToken, launch.Payload = true, d.Token, d.Payload
	if len(d.Meta) > 0 {
		launch.Meta = maps.Clone(j.Meta)
		if launch.Meta == nil {
			launch.Meta = map[string]string{}
		}
		maps.Copy(launch.Meta, d.Meta)
	}
	if d.Priority != 0 {
		launch.Priority = d.Priority
	}
	return launch, nil
}

// checkDispatch validates a dispatch against the job's parameterized block.
func (j *Job) checkDispatch(d Dispatch) error {
	refuse := func(format string, args ...any) error {
		return Errorf(CodeRejected, "dispatch job %s: "+format, append([]any{quote(j.ID)}, args...)...)
	}
	switch {
	case !j.IsParameterized():
		return refuse(`not a parameterized job: it has no "parameterized" block`)
	case j.Stop:
		return refuse("the job is stopped; submit it again with \"job run\"")
	case len(d.Payload) > MaxPayload:
		return Errorf(CodeTooLarge, "dispatch job %s: the payload exceeds the maximum size: %d bytes, the limit is %d", quote(j.ID), len(d.Payload), MaxPayload)
	case len(d.Payload) == 0 && j.ParameterizedJob.Payload == PayloadRequired:
		return refuse("a payload is required")
	case len(d.Payload) > 0 && j.ParameterizedJob.Payload == PayloadForbidden:
		return refuse("a payload is not allowed")
	case d.Priority < 0 || d.Priority > 100:
		return Errorf(CodeInvalid, "dispatch job %s: the priority must be between 1 and 100, got %d", quote(j.ID), d.Priority)
	case len(d.Prefix) > maxDispatchName || strings.ContainsAny(d.Prefix, " \t\r\n\x00/"):
		return Errorf(CodeInvalid, "dispatch job %s: the ID prefix %s must be at most %d bytes, without spaces or slashes", quote(j.ID), quote(d.Prefix), maxDispatchName)
	case len(d.Token) > maxDispatchName:
		return Errorf(CodeInvalid, "dispatch job %s: the idempotency token is %d bytes long, the limit is %d", quote(j.ID), len(d.Token), maxDispatchName)
	}
	var unknown, missing []string
	for _, key := range slices.Sorted(maps.Keys(d.Meta)) {
		if !slices.Contains(j.ParameterizedJob.MetaRequired, key) && !slices.Contains(j.ParameterizedJob.MetaOptional, key) {
			unknown = append(unknown, quote(key).String())
		}
	}
	for _, key := range j.ParameterizedJob.MetaRequired {
		if _, ok := d.Meta[key]; !ok {
			missing = append(missing, quote(key).String())
		}
	}
	switch {
	case len(unknown) > 0:
		return refuse("meta keys not allowed: %s", strings.Join(unknown[:min(len(unknown), maxListed)], ", "))
	case len(missing) > 0:
		return refuse("missing required meta keys: %s", strings.Join(missing, ", "))
	}
	return nil
}

// KeepLaunch copies the child job fields, which users may not set, from the stored version of the
// job. old is nil for a new job.
func (j *Job) KeepLaunch(old *Job) {
	if old == nil {
		old = new(Job)
	}
	j.ParentID, j.Dispatched, j.DispatchIdempotencyToken, j.Payload = old.ParentID, old.Dispatched, old.DispatchIdempotencyToken, old.Payload
}
