package cluster

import "testing"

func TestContainerNames(t *testing.T) {
	group := func(name string, tasks ...string) TaskGroup {
		g := TaskGroup{Name: name}
		for _, task := range tasks {
			g.Tasks = append(g.Tasks, Task{Name: task})
		}
		return g
	}
	compose := map[string]string{MetaComposeProject: "shop"}
	kube := func(object string) map[string]string {
		return map[string]string{MetaComposeProject: "kube.shop", MetaKubeObject: object}
	}
	for _, c := range []struct {
		job                 Job
		task, service, want string
	}{
		{Job{ID: "shop-web", Meta: compose, TaskGroups: []TaskGroup{group("web", "web")}}, "web", "shop/web", "shop/web-2"},
		{Job{ID: "shop-web", Meta: compose, TaskGroups: []TaskGroup{group("web", "web", "vpn")}}, "", "shop/web", "shop/web-2"},
		{Job{ID: "shop-web", Meta: compose, TaskGroups: []TaskGroup{group("web", "web", "vpn")}}, "vpn", "shop/web", "shop/vpn-2"},
		{Job{ID: "shop-log", Type: JobTypeSystem, Meta: compose, TaskGroups: []TaskGroup{group("log", "log")}}, "log", "shop/log", "shop/log@n2"},
		{Job{ID: "shop-dump/periodic-9", ParentID: "shop-dump", Meta: compose, TaskGroups: []TaskGroup{group("dump", "dump")}}, "dump", "shop/dump", "shop/dump-2"},
		{Job{ID: "shop-web-run-1a", Meta: map[string]string{MetaComposeProject: "shop", MetaComposeOneOff: "true"},
			TaskGroups: []TaskGroup{group("web", "web")}}, "web", "shop/web-run-1a", "shop/web-run-1a"},
		{Job{ID: "shop-web", Meta: kube("deployment/shop-web"), TaskGroups: []TaskGroup{group("shop-web", "app")}}, "app", "shop/shop-web", "shop/shop-web-2"},
		{Job{ID: "web", Meta: kube("deployment/web"), TaskGroups: []TaskGroup{group("web", "web", "proxy")}}, "proxy", "shop/web", "shop/web-2/proxy"},
		{Job{ID: "db", Meta: kube("statefulset/db"), TaskGroups: []TaskGroup{group("db", "postgres")}}, "postgres", "shop/db", "shop/db-1"},
		{Job{ID: "web", Meta: compose, TaskGroups: []TaskGroup{group("app", "server")}}, "server", "shop/web", "shop/web-2"},
		{Job{ID: "web", Meta: compose, TaskGroups: []TaskGroup{group("api", "server", "log"), group("ui", "server")}}, "log", "shop/web", "shop/web.api-2/log"},
		{Job{ID: "example", TaskGroups: []TaskGroup{group("cache", "redis", "log")}}, "redis", "example", "example.cache[1]"},
	} {
		a := Allocation{Job: &c.job, TaskGroup: c.job.TaskGroups[0].Name, Index: 1, NodeName: "n2"}
		if service, got := c.job.DisplayName(), a.ContainerName(c.task); service != c.service || got != c.want {
			t.Errorf("job %s, task %q: got %s and %s, want %s and %s", c.job.ID, c.task, service, got, c.service, c.want)
		}
	}
}
