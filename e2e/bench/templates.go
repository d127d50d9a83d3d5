package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cluster/cluster/server/api"
)

// templateLatency compares the start latency of tasks with and without a template and two secrets.
func (b *bench) templateLatency(ctx context.Context) error {
	a, err := b.startOnDisk(ctx, "templates")
	if err != nil {
		return err
	}
	defer a.stop()
	for _, path := range []string{"bench/one", "bench/two", "bench/three"} {
		body := map[string]any{"Path": path, "Items": map[string]string{"value": "some text"}}
		if _, err := a.api.Put(ctx, "/v1/var/"+path, api.Query{}, body, nil); err != nil {
			return err
		}
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var plain, supplied []time.Duration
	for i := range 2 * b.jobs {
		id, file := "job-"+strconv.Itoa(i), filepath.Join(b.dir, "supplied-"+strconv.Itoa(i))
		task, took := task(self, "stamp", file), &plain
		if i%2 == 1 {
			took = &supplied
			task["Templates"] = []any{template("local/file", "bench/one")}
			task["Secrets"] = []any{secret("two"), secret("three")}
			task["Env"] = map[string]string{"TWO": "${secret.two.value}", "THREE": "${secret.three.value}"}
		}
		if err := a.register(ctx, id, "batch", 1, task); err != nil {
			return err
		}
		ok := time.Now()
		at, err := awaitStamp(ctx, file)
		if err != nil {
			return err
		}
		*took = append(*took, at.Sub(ok))
		if err := a.awaitDead(ctx, id); err != nil {
			return err
		}
		if _, err := a.api.DeregisterJob(ctx, id, true, api.Query{}); err != nil {
			return err
		}
	}
	fmt.Printf("templates: job registered to task running: %s\n", summarize(plain))
	fmt.Printf("  the same with a template and two secrets: %s\n", summarize(supplied))
	return nil
}

func template(file, variable string) map[string]any {
	return map[string]any{"DestPath": file, "ChangeMode": "noop", "EmbeddedTmpl": `{{ with nomadVar "` + variable + `" }}{{ .value }}{{ end }}`}
}

func secret(name string) map[string]any {
	return map[string]any{"Name": name, "Provider": "nomad", "Path": "bench/" + name}
}
