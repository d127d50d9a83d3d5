package statuscmd

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// newShop returns a session whose service shop/web has two replicas, and shares its job with shop/proxy.
// The job's registration is not among the events.
func newShop(t *testing.T) *clitest.Session {
	s, web := clitest.NewSession(t, Events), clitest.ComposeJob("shop", "web", "proxy")
	s.Fake.ServeJobs(web)
	s.Env["CLUSTER_NAMESPACE"] = web.Namespace
	var events []api.Event
	var stubs []api.AllocListStub
	add := func(topic, key, payload string, args ...any) {
		events = append(events, api.Event{Topic: topic, Key: key, Namespace: web.Namespace,
			Payload: json.RawMessage(fmt.Sprintf(`{%q: {"Namespace": "default", %s}}`, topic, fmt.Sprintf(payload, args...)))})
	}
	for i := range 2 {
		id, name := cluster.ID{byte(i + 1)}, fmt.Sprint("shop/web-", i+1)
		stub := api.AllocListStub{ContainerName: name, ContainerNames: map[string]string{"web": name, "proxy": fmt.Sprint("shop/proxy-", i+1)}}
		stub.ID, stub.Namespace, stub.JobID = id, web.Namespace, web.ID
		stubs = append(stubs, stub)
		add(api.TopicAllocation, id.String(), `"ID": %q, "JobID": "shop-web", "ContainerName": %q, "NodeName": "n1", "DesiredStatus": "run", `+
			`"ClientStatus": "running", "ModifyIndex": 2`, id, name)
		add(api.TopicService, name, `"AllocID": %q, "JobID": "shop-web", "ServiceName": "shop-web", "Address": "192.0.2.%d", "Passing": true`, id, i+1)
	}
	add(api.TopicDeployment, "d", `"JobID": "shop-web", "Status": "successful"`)
	s.Fake.Handlers[api.AllocsList] = func(string, url.Values, []byte) (any, error) { return stubs, nil }
	s.Fake.Handlers[api.EventsStream] = func(string, url.Values, []byte) (any, error) {
		return api.Events{Index: 5, Time: clitest.Now, Events: events}, nil
	}
	return s
}

func TestEventsUseTheNamesOfProjects(t *testing.T) {
	const want = "12:00:00  shop/web-1 on n1 is running\n12:00:00  shop/web-1 at 192.0.2.1 is healthy\n" +
		"12:00:00  shop/web-2 on n1 is running\n12:00:00  shop/web-2 at 192.0.2.2 is healthy\n" +
		"12:00:00  shop/web: version 0 was deployed successfully\n"
	for _, line := range []string{"events", "events shop", "events shop/web"} {
		if got, _ := newShop(t).Run(strings.Fields(line)...); got != want {
			t.Errorf("%s: got\n%swant\n%s", line, got, want)
		}
	}
}

func TestEventsOfOneContainer(t *testing.T) {
	s := newShop(t)
	const second = "12:00:00  shop/web-2 on n1 is running\n12:00:00  shop/web-2 at 192.0.2.2 is healthy\n"
	for name, want := range map[string]string{"shop/web-2": second, "shop/proxy-2": second,
		"shop/web-9": "Error: there is no container shop/web-9: see `cluster ps shop/web`\n"} {
		if got, _ := s.Run("events", name); got != want {
			t.Errorf("%s: got\n%swant\n%s", name, got, want)
		}
	}
	got, _ := s.Run("events", "-json", "shop/web-2")
	var batch api.Events
	if err := json.Unmarshal([]byte(got), &batch); err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, e := range batch.Events {
		keys = append(keys, e.Key)
	}
	if want := []string{cluster.ID{2}.String(), "shop/web-2"}; !slices.Equal(keys, want) {
		t.Errorf("-json has the events %q, want %q", keys, want)
	}
}
