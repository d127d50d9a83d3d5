// This file implements the job version history and its diffs.

package web

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) listJobVersions(r *request, sn *state.Snapshot) (readResult, error) {
	diffs, err := r.boolParam("diffs")
	if err != nil {
		return readResult{}, err
	}
	key := state.JobKey(r.namespace, r.arg)
	versions := sn.JobVersions(r.namespace, r.arg)
	if len(versions) == 0 {
		return notFoundResult("job", key), nil
	}
	if !diffs {
		return readResult{[]state.Key{key}, func(meta api.Meta) (any, error) {
			return jobVersionsViewOf(api.JobVersions{Versions: versions, Meta: meta}), nil
		}}, nil
	}
	base, err := r.diffBase(versions)
	if err != nil {
		return readResult{}, err
	}
	return readResult{[]state.Key{key}, func(meta api.Meta) (any, error) {
		return jobVersionsViewOf(api.JobVersions{Versions: versions, Diffs: versionDiffs(versions, base),
			Obstacles: projects.RevertObstacles(sn, h.variables.keys.Open, versions[0]), Meta: meta}), nil
	}}, nil
}

// diffBase returns the version to compare all others with, or nil to compare each with its
// predecessor.
func (r *request) diffBase(versions []*cluster.Job) (*cluster.Job, error) {
	tag, number := r.query.Get("diff_tag"), r.query.Get("diff_version")
	if tag == "" && number == "" {
		return nil, nil
	}
	want := func(j *cluster.Job) bool { return j.VersionTag != nil && j.VersionTag.Name == tag }
	if tag == "" {
		n, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read diff_version %.100q: expected a number", number)
		}
		want = func(j *cluster.Job) bool { return j.Version == n }
	}
	i := slices.IndexFunc(versions, want)
	if i < 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "compare versions of job %.128q: version %.100q not found", r.arg, cmp.Or(tag, number))
	}
	return versions[i], nil
}

// versionDiffs compares the versions, which must be sorted newest first.
func versionDiffs(versions []*cluster.Job, base *cluster.Job) []*cluster.JobDiff {
	diffs := []*cluster.JobDiff{}
	for i, version := range versions {
		older := base
		if base == nil {
			if i == len(versions)-1 {
				break
			}
			older = versions[i+1]
		}
		diffs = append(diffs, cluster.Diff(older, version, true))
	}
	return diffs
}
