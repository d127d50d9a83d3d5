// This file implements warnings about unknown keys in request bodies.

package web

import (
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// headerWarning has one value for each warning about a write, such as an ignored key of its body.
const headerWarning = "X-Cluster-Warning"

// requestOptions are keys that Nomad's client repeats in many bodies from the query and the headers.
var requestOptions = []string{"Region", "Namespace", "SecretID", "AuthToken", "Headers", "IdempotencyToken", "CreateIndex", "ModifyIndex", "Hash"}

// warnUnknownKeys keeps warnings for the response. Empty values ask for nothing, and clients send many.
func (r *request) warnUnknownKeys(keys []cluster.UnknownKey) {
	r.warnings = nil // the body is decoded again after a change of leader
	for _, key := range keys {
		if !key.Empty && !slices.Contains(requestOptions, key.Path) {
			r.warnings = append(r.warnings, "ignored "+key.String())
		}
	}
}

// withWarnings adds the request's warnings to the headers, and to the response value if that is null
// or has a Warnings field.
func (r *request) withWarnings(w *responseWriter, value any) any {
	if len(r.warnings) == 0 {
		return value
	}
	for _, warning := range r.warnings[:min(len(r.warnings), 10)] {
		w.Header().Add(headerWarning, strconv.QuoteToASCII(warning))
	}
	joined := func(others string) string {
		return strings.TrimSpace(strings.Join(r.warnings, "\n") + "\n" + others)
	}
	switch response := value.(type) {
	case nil:
		return api.RulesResponse{Warnings: joined("")}
	case api.RulesResponse:
		response.Warnings = joined(response.Warnings)
		return response
	case api.VolumeResponse:
		response.Warnings = joined(response.Warnings)
		return response
	}
	return value
}
