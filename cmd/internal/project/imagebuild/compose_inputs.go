// This file identifies what the image of a Compose service is built from.

package imagebuild

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/server/api"
)

// Inputs returns a digest of a service's Dockerfile, build options, contexts after .dockerignore, and the
// inputs of the services that it is based on. As in the build cache, the times and owners of files, the
// secrets and the base images' content do not count.
func Inputs(ctx context.Context, project *types.Project, s types.ServiceConfig) (string, error) {
	return inputs(ctx, project, s, nil)
}

// inputs skips the services in dependents, because the build reports a cycle.
func inputs(ctx context.Context, project *types.Project, s types.ServiceConfig, dependents []string) (string, error) {
	if feature := Unsupported(s.Build); feature != "" {
		return "", fmt.Errorf("nodes cannot run a build that uses %s: build the image elsewhere, and name it with image", feature)
	}
	spec, err := FromCompose(project, s.Build, s.Platform, api.ImageBuildRequest{})
	if err != nil {
		return "", err
	}
	contexts, err := spec.openContexts("")
	if err != nil {
		return "", err
	}
	defer contexts.close()
	sum := sha256.New()
	parts := json.NewEncoder(sum) // none of the types can fail
	_ = parts.Encode([]any{spec.Dockerfile, spec.Target, spec.BuildArgs, spec.Labels, spec.Contexts, spec.ExtraHosts,
		s.Platform, s.Build.Platforms, s.Build.Network})
	for _, name := range slices.Sorted(maps.Keys(contexts.trees)) {
		files, err := contexts.trees[name].Select(ctx, buildcontext.Query{Path: ".", Literal: true})
		if err != nil {
			return "", fmt.Errorf("read the build context: %w", err)
		}
		for _, f := range files {
			_ = parts.Encode([]any{name, f.Path, f.Mode, f.Digest, f.Link})
		}
	}
	used := UsedServices(project, s)
	for _, name := range slices.Sorted(maps.Keys(used)) {
		if other := used[name]; other.Build != nil && !slices.Contains(dependents, other.Name) {
			digest, err := inputs(ctx, project, other, append(slices.Clip(dependents), s.Name))
			if err != nil {
				return "", err
			}
			_ = parts.Encode([]string{name, digest})
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16]), nil
}
