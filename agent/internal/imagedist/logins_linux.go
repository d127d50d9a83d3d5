// This file gets the registry logins of namespaces from the servers, and verifies new ones.

package imagedist

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// OpenLogins returns the logins for the node's drivers, which record access in dir. It must be called
// before the node serves requests.
func (d *Distributor) OpenLogins(dir string) *image.Logins {
	d.logins = &image.Logins{Dir: dir, Lookup: func(ctx context.Context, namespace, registry string) (*image.Credentials, error) {
		return d.login(ctx, api.ServiceImage{Namespace: namespace}, registry)
	}}
	return d.logins
}

// login returns the login of the key's namespace, or nil. It is not cached, so a logout applies at once.
func (d *Distributor) login(ctx context.Context, key api.ServiceImage, registry string) (*image.Credentials, error) {
	if d.Blobs() == nil {
		return nil, errors.New("the node has not connected to the servers yet")
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	found, err := d.client.RegistryLoginOf(ctx, d.self.String(), registry, key)
	if cluster.CodeOf(err) == cluster.CodeNotFound { // older servers do not have the route
		return nil, nil
	}
	return imageCredentials(found, registry), err
}

// imageCredentials converts c, which may be nil. loginRegistry is "" for a task's own credentials.
func imageCredentials(c *api.RegistryCredentials, loginRegistry string) *image.Credentials {
	if c == nil {
		return nil
	}
	return &image.Credentials{Username: c.Username, Password: c.Password, LoginRegistry: loginRegistry}
}

// registryAccess returns the runtime's settings for an image. Unless auth is nil, it replaces the
// node's credentials.
func (d *Distributor) registryAccess(ctx context.Context, name string, auth *image.Credentials) (image.Access, error) {
	runtime := d.resolver.Load()
	if runtime == nil {
		return image.Access{}, cluster.Errorf(cluster.CodeRejected, "this node runs no containers")
	}
	access, err := (*runtime).RegistryAccess(ctx, name)
	if auth != nil {
		access.Credentials = auth
	}
	return access, err
}

// standbyAccess returns the settings with which a standby node pulls a job's image itself.
func (s *Standby) standbyAccess(ctx context.Context, key api.ServiceImage, ref reference.Named) (image.Access, error) {
	access, err := s.runtime.RegistryAccess(ctx, ref.String())
	if login, _ := s.node.login(ctx, key, reference.Domain(ref)); login != nil { // a failed fetch is retried
		access.Credentials = login
	}
	return access, err
}

// loginCheckTimeout is shorter than the time that the server allows.
const loginCheckTimeout = 8 * time.Second

// serveRegistryCheck serves api.NodeRegistryCheck.
func (d *Distributor) serveRegistryCheck(w http.ResponseWriter, request *http.Request) {
	var asked api.RegistryCheckRequest
	if json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&asked) != nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: it is not valid JSON"))
		return
	}
	ctx, cancel := context.WithTimeout(request.Context(), loginCheckTimeout)
	defer cancel()
	var result api.RegistryCheck
	access, err := d.registryAccess(ctx, asked.Registry+"/any", imageCredentials(&asked.Credentials, asked.Registry))
	if err == nil {
		result.Refused, err = access.LogIn(ctx, asked.Registry)
	}
	if err != nil {
		result.Error = fmt.Sprintf("%.1000s", err)
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(result) // fails only if the caller has disconnected
}
