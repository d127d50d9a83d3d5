// This file keeps a job from reaching an older leader that would drop some of its settings.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// JobFeaturesRead returns JobFeatures. Releases up to 0.3.0 lack it.
var JobFeaturesRead = Route{Method: "GET", Path: "/v1/jobs/features", Needs: ListJobs}

// JobFeatures describes the job settings that a cluster supports.
type JobFeatures struct {
	// Level is the highest feature level that all servers and live nodes support; see
	// cluster.Job.FeatureLevel.
	Level int
	// ServerLevel is the same for the servers alone. They refuse a job that needs a higher one.
	ServerLevel int
	// DeclaredRoutes means that all servers keep the routes of projects while they have no backend.
	DeclaredRoutes bool `json:",omitempty"`
}

// JobFeatures returns what the cluster supports.
func (c *Client) JobFeatures(ctx context.Context, q Query) (JobFeatures, Meta, error) {
	return read[JobFeatures](ctx, c, JobFeaturesRead.Path, q)
}

// checkGatedFeature rejects a job with a setting that some server lacks. An upgraded leader checks
// this itself, but an older leader would register the job without the setting.
func (c *Client) checkGatedFeature(ctx context.Context, job *cluster.Job) error {
	level, feature := job.FeatureLevel()
	if level == 0 {
		return nil
	}
	unsupported := cluster.NeedsUpgrade("job %q uses %s, which a server of this cluster does not support: upgrade all servers first", job.ID, feature)
	if level > 1 { // an older leader checks only the settings that it knows
		features, _, err := c.JobFeatures(ctx, Query{Namespace: job.Namespace})
		if cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && level > 2 && features.ServerLevel < level {
			return unsupported
		}
	}
	v, err := c.ValidateJob(ctx, job)
	switch {
	case err != nil: // the caller may lack the permission; the registration reports anything else
		return nil
	case v.FeatureError != "":
		return cluster.Errorf(cluster.CodeRejected, "%s", v.FeatureError)
	case !v.FeatureChecked && len(v.ValidationErrors) == 0: // an invalid job is rejected anyway
		return unsupported
	}
	return nil
}
