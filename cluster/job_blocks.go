// This file defines the job-level blocks periodic, parameterized, multiregion and ui, and the
// scaling blocks.

package cluster

// PeriodicConfig makes the job a periodic (cron) job: a template that launches a child job on a
// schedule.
type PeriodicConfig struct {
	// Enabled turns the schedule on or off.
	Enabled bool `hcl:"enabled" default:"true"`
	// Spec is a single cron expression; the older form of crons.
	Spec string `hcl:"cron" deprecated:"use crons, which takes a list"`
	// Specs are cron expressions with 5 to 7 fields, or shortcuts such as @daily. The job launches
	// at the earliest time that any of them matches.
	Specs []string `hcl:"crons"`
	// SpecType is always "cron".
	SpecType string `hcl:"-" default:"cron"`
	// ProhibitOverlap skips a launch while the previous one is still running.
	ProhibitOverlap bool `hcl:"prohibit_overlap"`
	// StopPrevious stops the unfinished launches when the next one is due.
	StopPrevious bool `hcl:"stop_previous" json:",omitempty"`
	// TimeZone is the time zone of the cron expressions, such as Europe/Berlin.
	TimeZone string `hcl:"time_zone" default:"UTC"`
}

// ParameterizedJobConfig makes the job a template that is launched with `cluster job dispatch`.
type ParameterizedJobConfig struct {
	// Payload specifies whether a dispatch may or must include a payload.
	Payload string `hcl:"payload" enum:"optional required forbidden" default:"optional"`
	// MetaRequired are the meta keys that a dispatch must set.
	MetaRequired []string `hcl:"meta_required"`
	// MetaOptional are the meta keys that a dispatch may set. Tasks see unset keys as empty.
	MetaOptional []string `hcl:"meta_optional"`
}

// DispatchPayload specifies where a task finds the payload of a dispatched job.
type DispatchPayload struct {
	// File is a path inside the task's local/ directory.
	File string `hcl:"file"`
}

// JobVersionTag is the name that a user gave a version of a job.
type JobVersionTag struct {
	Name        string
	Description string
	TaggedTime  int64 // unix nanoseconds
}

// Multiregion deploys a job to several regions in Nomad. This cluster has only one region.
type Multiregion struct {
	// Strategy is the order in which regions are updated.
	Strategy *MultiregionStrategy `hcl:"strategy,block"`
	// Regions are the regions to deploy to.
	Regions []MultiregionRegion `hcl:"region,block"`
}

// MultiregionStrategy controls the order in which regions are updated.
type MultiregionStrategy struct {
	// MaxParallel is the number of regions updated at a time.
	MaxParallel int `hcl:"max_parallel"`
	// OnFailure specifies how a failure in one region affects the others.
	OnFailure string `hcl:"on_failure"`
}

// MultiregionRegion configures one region of a multi-region job.
type MultiregionRegion struct {
	// Name is the region name.
	Name string `hcl:"name,label"`
	// Count replaces group counts of 0.
	Count int `hcl:"count"`
	// Datacenters are used instead of the job's datacenters.
	Datacenters []string `hcl:"datacenters"`
	// NodePool overrides the job's node pool.
	NodePool string `hcl:"node_pool"`
	// Meta is merged over the job's metadata.
	Meta map[string]string `hcl:"meta"`
}

// JobUI adds a description and links to the job's page in the web UI.
type JobUI struct {
	// Description is a description of at most 1000 characters.
	Description string `hcl:"description"`
	// Links are links to related pages.
	Links []JobUILink `hcl:"link,block"`
}

// JobUILink adds a link to the job's page.
type JobUILink struct {
	// Label is the link text.
	Label string `hcl:"label"`
	// URL is the link target.
	URL string `hcl:"url"`
}

// ScalingPolicy sets the limits of a group's count and configures horizontal autoscaling. See
// [Autoscaling](../guides/autoscaling.md).
type ScalingPolicy struct {
	// Min is the minimum count. Defaults to the group's count.
	Min *int64 `hcl:"min"`
	// Max is the maximum count.
	Max *int64 `hcl:"max,required"`
	// Enabled turns autoscaling of the group on or off. Manual scaling works either way.
	Enabled bool `hcl:"enabled" default:"true"`
	// Type is always "horizontal".
	Type string `hcl:"type" default:"horizontal"`
	// Policy holds the autoscaling checks. They take effect once an operator has enabled
	// autoscaling.
	Policy map[string]any `hcl:"policy,body"`
}

// TaskScalingPolicy requests recommendations for a task's CPU or memory reservation, once an
// operator has enabled autoscaling. Recommendations appear in the group's scaling events and are
// never applied automatically.
type TaskScalingPolicy struct {
	// Label is the resource to size: "cpu" or "mem". After decoding, only the policy's type records
	// it.
	Label string `hcl:"label,label" json:"-"`
	// Min is the lowest value to recommend.
	Min *int64 `hcl:"min"`
	// Max is the highest value to recommend.
	Max *int64 `hcl:"max"`
	// Enabled turns recommendations on or off.
	Enabled *bool `hcl:"enabled"`
	// Type is the policy type, derived from the label.
	Type string `hcl:"type" enum:"vertical_cpu vertical_mem"`
	// Policy specifies how much of the observed usage the recommendation must cover.
	Policy map[string]any `hcl:"policy,body"`
}
