// This file keeps a job from reaching an older leader that would drop some of its settings.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// checkGatedFeature rejects a job with a setting that some server lacks. An upgraded leader checks
// this itself, but a 0.2.0 leader would register the job without the setting.
func (c *Client) checkGatedFeature(ctx context.Context, job *cluster.Job) error {
	feature := job.GatedFeature()
	if feature == "" {
		return nil
	}
	v, err := c.ValidateJob(ctx, job)
	switch {
	case err != nil: // the caller may lack the permission; the registration reports anything else
		return nil
	case v.FeatureError != "":
		return cluster.Errorf(cluster.CodeRejected, "%s", v.FeatureError)
	case !v.FeatureChecked && len(v.ValidationErrors) == 0: // an invalid job is rejected anyway
		return cluster.NeedsUpgrade("job %q uses %s, which a server of this cluster does not support: upgrade all servers first", job.ID, feature)
	}
	return nil
}
