// This file resolves volume names and ID prefixes.

package resolve

import (
	"errors"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// VolumeID resolves a volume name in the current namespace, or an ID prefix.
func VolumeID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	if id, err := cluster.ParseID(strings.ToLower(input)); err == nil && !id.IsZero() {
		return id, nil
	}
	list, _, err := client.Volumes(c.Ctx(), api.Query{Namespace: LookupNamespace(c)})
	if err != nil {
		return cluster.ID{}, err
	}
	found, names, elsewhere := make([]PrefixMatch, len(list)), make([]string, len(list)), ""
	namespace := c.Namespace(cluster.DefaultNamespace)
	for i, v := range list {
		found[i] = PrefixMatch{ID: v.ID.String(), Row: []string{v.ID.String(), v.Name, v.Namespace, v.NodeID.Short(), string(v.State)}}
		if v.Namespace == namespace || namespace == cluster.AllNamespaces {
			names[i] = v.Name
		} else if v.Name == input {
			elsewhere = v.Namespace
		}
	}
	text, err := MatchNameOrPrefix(c.Out, "volume", input, []string{"ID", "Name", "Namespace", "Node ID", "State"}, found, names)
	if cluster.CodeOf(err) == cluster.CodeNotFound && elsewhere != "" {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "find volume %q: not found in namespace %q, but it exists in %q: use -namespace %[3]s", cli.TruncateInput(input), namespace, elsewhere)
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		err = cluster.Errorf(cluster.CodeNotFound, "%w (volumes named only in a task's config block belong to their node and are not listed)", err)
	}
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

// DefaultClassIsShare reports whether new volumes that request no class are shared. It is false for
// servers without storage classes, and if the caller may not list them.
func DefaultClassIsShare(c *cli.Context, client *api.Client, namespace string) (bool, error) {
	classes, _, err := client.StorageClasses(c.Ctx(), api.Query{Namespace: namespace})
	if errors.Is(err, api.ErrNoSharedVolumes) || cluster.CodeOf(err) == cluster.CodeForbidden {
		return false, nil
	}
	return slices.ContainsFunc(classes, func(class api.StorageClass) bool { return class.Default && class.Share != nil }), err
}
