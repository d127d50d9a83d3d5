// This file selects the events of one container. Servers filter only by job.

package statuscmd

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/server/api"
)

// requireContainer fails unless the target's container exists, or has existed recently.
func requireContainer(c *cli.Context, client *api.Client, t *target.Target) error {
	all, _, err := client.Allocations(c.Ctx(), t.Query())
	if err == nil && !slices.ContainsFunc(all, func(a api.AllocListStub) bool { return t.Includes(a, "") }) {
		return t.ErrNoContainer(c)
	}
	return err
}

// containerEvents returns the events of a batch that are about the target's container, and the reports of
// missing events. A service registration changes only together with its allocation, whose event comes first.
func containerEvents(t *target.Target, batch []api.Event) (selected []api.Event) {
	service, allocs := t.Services[0], map[cluster.ID]bool{}
	for _, e := range batch {
		var p struct {
			Allocation struct {
				ID                  cluster.ID
				Name, ContainerName string
			}
			Service struct{ AllocID cluster.ID }
		}
		if json.Unmarshal(e.Payload, &p) != nil {
			continue
		}
		// Compose services that share a job have their events under the job's name.
		suffix, found := strings.CutPrefix(cmp.Or(p.Allocation.ContainerName, p.Allocation.Name), service.Job.DisplayName())
		if found && t.SelectsContainer(service.Name+suffix) {
			allocs[p.Allocation.ID] = true
		}
		if e.Topic == api.TopicStream || allocs[p.Allocation.ID] || allocs[p.Service.AllocID] {
			selected = append(selected, e)
		}
	}
	return selected
}
