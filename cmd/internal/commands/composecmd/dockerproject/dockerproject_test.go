package dockerproject

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

// serveEngine starts an engine with a response for each last element of a path, not counting "json".
func serveEngine(t *testing.T, responses map[string]any) Engine {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := path.Base(r.URL.Path)
		if name == "json" {
			name = path.Base(path.Dir(r.URL.Path))
		}
		json.NewEncoder(w).Encode(responses[name])
	})}}
	server.Start()
	t.Cleanup(server.Close)
	return Engine{Host: "unix://" + socket}
}

func TestInspect(t *testing.T) {
	type object = map[string]any
	const project, service = labelPrefix + "project", labelPrefix + "service"
	volume := func(name, owner string) object {
		return object{"Name": name, "Driver": "local", "Mountpoint": t.TempDir(), "Labels": object{project: owner}}
	}
	engine := serveEngine(t, object{
		"containers": []object{
			{"Id": "compose", "Labels": object{project: "shop", service: "db"}},
			{"Id": "task", "Labels": object{project: "shop", service: "db", "cluster.task": "1"}}},
		"compose": object{"HostConfig": object{}},
		"task":    object{"HostConfig": object{}},
		"volumes": object{"Volumes": []object{volume("shop_tools", "shop"), volume("blog_data", "blog"), volume("media", "")}},
	})
	d, err := engine.Inspect(t.Context(), "shop", []string{"media"})
	if err != nil {
		t.Fatal(err)
	}
	if len(d.Containers) != 1 || d.Containers[0].ID != "compose" {
		t.Errorf("containers = %+v, want only that of Docker Compose", d.Containers)
	}
	if got, want := slices.Sorted(maps.Keys(d.Volumes)), []string{"media", "shop_tools"}; !slices.Equal(got, want) {
		t.Errorf("volumes = %v, want %v", got, want)
	}
}
