package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of namespaces and quotas.
var (
	NamespacesList  = Route{Method: "GET", Path: "/v1/namespaces", Needs: ReadNamespace, Global: true}
	NamespaceCreate = Route{Method: "PUT", Path: "/v1/namespace", Needs: WriteNamespace, Kind: Write, Global: true}
	NamespaceRead   = Route{Method: "GET", Path: "/v1/namespace/{namespace}", Needs: ReadNamespace, Global: true}
	NamespaceWrite  = Route{Method: "PUT", Path: "/v1/namespace/{namespace}", Needs: WriteNamespace, Kind: Write, Global: true}
	NamespaceDelete = Route{Method: "DELETE", Path: "/v1/namespace/{namespace}", Needs: WriteNamespace, Kind: Write, Global: true}
	NamespaceUse    = Route{Method: "GET", Path: "/v1/namespace/{namespace}/usage", Needs: ReadNamespace, Global: true}
	QuotasList      = Route{Method: "GET", Path: "/v1/quotas", Needs: ReadQuota, Global: true}
	QuotaUsagesList = Route{Method: "GET", Path: "/v1/quota-usages", Needs: ReadQuota, Global: true}
	QuotaCreate     = Route{Method: "PUT", Path: "/v1/quota", Needs: WriteQuota, Kind: Write, Global: true}
	QuotaRead       = Route{Method: "GET", Path: "/v1/quota/{quota}", Needs: ReadQuota, Global: true}
	QuotaUse        = Route{Method: "GET", Path: "/v1/quota/usage/{quota}", Needs: ReadQuota, Global: true}
	QuotaWrite      = Route{Method: "PUT", Path: "/v1/quota/{quota}", Needs: WriteQuota, Kind: Write, Global: true}
	QuotaDelete     = Route{Method: "DELETE", Path: "/v1/quota/{quota}", Needs: WriteQuota, Kind: Write, Global: true}
)

func namespaceRoutes() []Route {
	return []Route{NamespacesList, NamespaceCreate, NamespaceRead, NamespaceWrite, NamespaceDelete, NamespaceUse,
		QuotasList, QuotaUsagesList, QuotaCreate, QuotaRead, QuotaUse, QuotaWrite, QuotaDelete}
}

// NamespaceView is the first release's form of a namespace, kept for source compatibility.
// [WholeNamespace] also has its restrictions.
type NamespaceView struct {
	*cluster.Namespace
	Quota                                                                        string
	Capabilities, NodePoolConfiguration, VaultConfiguration, ConsulConfiguration *struct{}
	RequiredExtraClaims, OptionalExtraClaims                                     []string
}

// WholeNamespace is a cluster.Namespace with the extra fields that Nomad clients expect.
type WholeNamespace struct {
	*cluster.Namespace
	Quota                                    string
	Capabilities                             *cluster.NamespaceCapabilities
	NodePoolConfiguration                    *cluster.NamespaceNodePools
	VaultConfiguration, ConsulConfiguration  *struct{}
	RequiredExtraClaims, OptionalExtraClaims []string
}

// RulesResponse is the response of a rule change. Warnings has one line per existing violation,
// which is tolerated.
type RulesResponse struct{ Warnings string }

// NamespaceUsage is a namespace with its resource usage and limits.
type NamespaceUsage struct {
	WholeNamespace
	Resources []Share
	Broken    []string // existing violations, which may continue but not grow
}

// Share is the usage of one resource.
type Share struct {
	Name  string // cpu, memory, disk or instances
	Unit  string // MHz, MB or ""
	Used  int    // by the namespace
	Total int    // by all namespaces with the quota
	Limit *int   // nil if unlimited
	Left  *int   // remaining; nil if unlimited
}

// QuotaUsage is the usage of a quota, keyed by the base64 hash of each limit.
type QuotaUsage struct {
	Name        string
	Used        map[string]*cluster.QuotaLimit
	CreateIndex uint64
	ModifyIndex uint64
}

// Namespaces lists the namespaces.
func (c *Client) Namespaces(ctx context.Context, q Query) ([]cluster.Namespace, Meta, error) {
	return read[[]cluster.Namespace](ctx, c, NamespacesList.Path, q)
}

// Namespace reads a namespace.
func (c *Client) Namespace(ctx context.Context, name string, q Query) (*cluster.Namespace, Meta, error) {
	return read[*cluster.Namespace](ctx, c, NamespaceRead.URL(name), q)
}

// NamespaceUsage reads a namespace's resource usage.
func (c *Client) NamespaceUsage(ctx context.Context, name string, q Query) (*NamespaceUsage, Meta, error) {
	return read[*NamespaceUsage](ctx, c, NamespaceUse.URL(name), q)
}

// WriteNamespace creates or changes a namespace.
func (c *Client) WriteNamespace(ctx context.Context, n cluster.Namespace) error {
	_, err := c.PutNamespace(ctx, n.Name, n)
	return err
}

// PutNamespace is like WriteNamespace, for a cluster.Namespace or its JSON. It returns warnings
// about existing violations.
func (c *Client) PutNamespace(ctx context.Context, name string, spec any) (warnings string, err error) {
	return c.putRules(ctx, NamespaceWrite.URL(name), spec)
}

func (c *Client) putRules(ctx context.Context, path string, spec any) (warnings string, err error) {
	var out *RulesResponse
	if _, err = c.Put(ctx, path, Query{}, spec, &out); err != nil || out == nil {
		return "", err
	}
	return out.Warnings, nil
}

// DeleteNamespace deletes an empty namespace.
func (c *Client) DeleteNamespace(ctx context.Context, name string) error {
	return c.remove(ctx, NamespaceDelete.URL(name), Query{})
}

// Quotas lists the quotas.
func (c *Client) Quotas(ctx context.Context, q Query) ([]cluster.QuotaSpec, Meta, error) {
	return read[[]cluster.QuotaSpec](ctx, c, QuotasList.Path, q)
}

// Quota reads a quota.
func (c *Client) Quota(ctx context.Context, name string, q Query) (*cluster.QuotaSpec, Meta, error) {
	return read[*cluster.QuotaSpec](ctx, c, QuotaRead.URL(name), q)
}

// QuotaUsage reads a quota's usage.
func (c *Client) QuotaUsage(ctx context.Context, name string, q Query) (*QuotaUsage, Meta, error) {
	return read[*QuotaUsage](ctx, c, QuotaUse.URL(name), q)
}

// PutQuota creates or updates a quota from a cluster.QuotaSpec or its JSON. It returns warnings if
// usage already exceeds it.
func (c *Client) PutQuota(ctx context.Context, name string, spec any) (warnings string, err error) {
	return c.putRules(ctx, QuotaWrite.URL(name), spec)
}

// DeleteQuota deletes a quota that no namespace uses.
func (c *Client) DeleteQuota(ctx context.Context, name string) error {
	return c.remove(ctx, QuotaDelete.URL(name), Query{})
}
