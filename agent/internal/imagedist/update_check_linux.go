// This file serves the leader's checks for image updates.

package imagedist

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// updateCheckTimeout limits a request to api.NodeImageCheck.
const updateCheckTimeout = 45 * time.Second

// serveUpdateCheck serves api.NodeImageCheck.
func (d *Distributor) serveUpdateCheck(w http.ResponseWriter, request *http.Request) {
	var asked api.ImageCheckRequest
	if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&asked); err != nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: %w", err))
		return
	}
	ctx, cancel := context.WithTimeout(request.Context(), updateCheckTimeout)
	defer cancel()
	status, err := d.checkForUpdate(ctx, asked)
	result := api.ImageCheck{Digest: status.Digest, Outdated: status.Outdated, Tags: status.Tags}
	if status.TagsError != nil {
		result.TagsError = fmt.Sprintf("%.1000s", status.TagsError)
	}
	if err != nil {
		result = api.ImageCheck{Error: fmt.Sprintf("%.1000s", err), RetryAfter: image.RetryAfter(err)}
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(result) // fails only if the caller has disconnected
}

func (d *Distributor) checkForUpdate(ctx context.Context, asked api.ImageCheckRequest) (status image.UpdateStatus, err error) {
	ref, err := image.Parse(asked.Image)
	if err != nil {
		return status, err
	}
	access, err := d.registryAccess(ctx, asked.Image, imageCredentials(asked.Credentials, asked.LoginRegistry))
	if err != nil {
		return status, err
	}
	return d.updates.Check(ctx, access, image.UpdateQuery{Ref: ref, Deployed: asked.Deployed, Platforms: asked.Platforms, ListTags: asked.ListTags})
}
