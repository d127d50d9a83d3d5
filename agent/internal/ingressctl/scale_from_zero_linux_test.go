package ingressctl

import (
	"reflect"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestUnchangedJobsKeepTheirIdleServices(t *testing.T) {
	service := func(job, name string) api.IdleService {
		return api.IdleService{Namespace: "default", Job: job, Service: name}
	}
	previous := []api.IdleService{service("a", "z"), service("a", "y"), service("changed", "old"), service("stopped", "x")}
	got := mergeIdleServices(previous, &api.SelfIdleServicesResponse{Services: []api.IdleService{service("changed", "new")}, Unchanged: []api.IdleJob{{Namespace: "default", Job: "a"}}})
	if want := []api.IdleService{service("a", "z"), service("a", "y"), service("changed", "new")}; !reflect.DeepEqual(got, want) {
		t.Errorf("services = %+v, want %+v", got, want)
	}
}
