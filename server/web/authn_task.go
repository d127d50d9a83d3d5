// This file implements the token authentication of requests on a task's API socket.

package web

import (
	"io"
	"net/http"

	"github.com/cluster/cluster/cluster"
)

// TaskAuth wraps next for the task API socket of an allocation. Like remote callers, tasks
// authenticate by token only, whatever their user on the host is.
func TaskAuth(next http.Handler, alloc cluster.ID) http.Handler {
	identity := HostIdentity{Standing: Remote, Name: "allocation " + alloc.Short()}
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		if tokenFromHeader(hr.Header) == "" {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			w.Header().Set("WWW-Authenticate", "Bearer")
			w.Header().Set(cluster.HeaderError, string(cluster.CodeForbidden))
			w.WriteHeader(http.StatusUnauthorized)
			io.WriteString(w, "Unauthorized: the task API requires a token: add identity { env = true } to the task, and send $NOMAD_TOKEN in the header X-Nomad-Token")
			return
		}
		next.ServeHTTP(w, hr.WithContext(WithHostIdentity(hr.Context(), func() HostIdentity { return identity })))
	})
}
