// This file gives the authentication middlewares what their tags only refer to: the users in a job's
// variable, and the backends of an alias.

package ingressctl

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/internal/netaliases"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/nginxvar"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

// resolveAuth returns the middlewares with their users and backends, and a problem for each one that lacks
// them and therefore denies requests. It does not modify its arguments.
func resolveAuth(middlewares map[string]route.Middleware, users []api.IngressUsers, catalog *cluster.Catalog) (map[string]route.Middleware, []route.Problem) {
	resolved := map[string]route.Middleware{}
	var problems []route.Problem
	report := func(name, format string, args ...any) {
		problems = append(problems, route.Problem{Place: "middleware " + name, Text: fmt.Sprintf(format, args...), Severe: true})
	}
	for name, m := range middlewares {
		switch {
		case m.BasicAuth != nil && m.BasicAuth.UsersFrom != nil:
			auth, from := *m.BasicAuth, *m.BasicAuth.UsersFrom
			if i := slices.IndexFunc(users, func(u api.IngressUsers) bool {
				return route.JobItem{Namespace: u.Namespace, Job: u.Job, Item: u.Item} == from
			}); i >= 0 {
				auth.Users = slices.Concat(auth.Users, users[i].Users)
			} else {
				report(name, "the item %q of the variable of job %q has no users, so they cannot log in: store the output of `htpasswd -nB NAME` in it", from.Item, from.Job)
			}
			resolved[name] = route.Middleware{BasicAuth: &auth}
		case m.ForwardAuth != nil && m.ForwardAuth.Network != nil:
			auth, network := *m.ForwardAuth, *m.ForwardAuth.Network
			server := authServer(&auth)
			if network.Backends, auth.Network = aliasBackends(catalog, network, server), &network; len(network.Backends) == 0 {
				report(name, "the authentication service %s has no ready backend, so all requests are denied: start it, or correct its name and port", server.Host)
			}
			resolved[name] = route.Middleware{ForwardAuth: &auth}
		}
	}
	if len(resolved) == 0 {
		return middlewares, nil
	}
	middlewares = maps.Clone(middlewares)
	maps.Copy(middlewares, resolved)
	lists.Sort(problems, func(a, b route.Problem) int { return cmp.Compare(a.Place, b.Place) })
	return middlewares, problems
}

// authServer returns the scheme and host of an authentication service. The tags' parser has checked its address.
func authServer(m *route.ForwardAuth) url.URL {
	if m.AuthRequest != nil {
		u, _ := nginxvar.ParseURL(m.Address)
		return url.URL{Scheme: u.Scheme, Host: u.Host}
	}
	u, _ := url.Parse(m.Address)
	return url.URL{Scheme: u.Scheme, Host: u.Host}
}

// aliasBackends resolves the hosts ALIAS, ALIAS.NAMESPACE and ALIAS.NAMESPACE.svc.DOMAIN.
func aliasBackends(catalog *cluster.Catalog, network route.AliasNetwork, server url.URL) []netip.AddrPort {
	alias, rest, _ := strings.Cut(strings.ToLower(server.Hostname()), ".")
	namespace, rest, _ := strings.Cut(rest, ".")
	port, err := strconv.ParseUint(cmp.Or(server.Port(), map[string]string{"http": "80", "https": "443"}[server.Scheme]), 10, 16)
	if err != nil || rest != "" && !strings.HasPrefix(rest+".", "svc.") {
		return nil
	}
	name := cluster.NetworkName{Namespace: cmp.Or(namespace, network.Namespace), Name: network.Name}
	return netaliases.Backends(catalog, cluster.NetworkAlias{Network: name, Alias: alias}, uint16(port), name.Namespace != network.Namespace)
}

func (c *Controller) setUsers(users []api.IngressUsers) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if changed = !reflect.DeepEqual(c.idle.users, users); changed {
		c.idle.users = users
		wakeup.Send(c.idle.changed)
	}
	return changed
}

// userCachePath is beside the cached private keys, in a directory that only the agent can read.
func (c *Controller) userCachePath() string { return filepath.Join(c.cfg.Dir, "users.json") }

func (c *Controller) loadUserCache() {
	var users []api.IngressUsers
	if err := atomicfile.ReadJSON(c.userCachePath(), &users); err == nil {
		c.setUsers(users)
	} else if !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Logger.Warn("cannot read the cached users of routes; they can log in once a server responds", "err", err)
	}
}

func (c *Controller) saveUserCache(users []api.IngressUsers) error {
	if len(users) > 0 {
		return atomicfile.WriteJSONConcurrent(c.userCachePath(), users, atomicfile.SyncFile)
	}
	if err := os.Remove(c.userCachePath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
