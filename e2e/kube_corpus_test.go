package e2e

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

const (
	kubeCorpusNodes    = 4 // each is a cluster, which runs one application at a time
	kubeCorpusMinShare = 0.85
	standInBinary      = "/stand-in"
	// checkerName names the pod that connects to Services, and its label.
	checkerName = "stand-in-checker"
)

// TestKubeCorpusStarts deploys and deletes the real applications in $CLUSTER_KUBE_CORPUS. Nothing of theirs
// runs: a stand-in replaces each image, command and probe, and host paths move into a scratch directory.
// The test then compares each container's user, environment and mounts, and each Service's ports, with the
// manifests.
func TestKubeCorpusStarts(t *testing.T) {
	testhost.Slow(t)
	applications := kubeApplications(t)
	dir, err := os.MkdirTemp("", "corpus") // t.TempDir is too long for socket paths
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { fleet.Unmount(dir); os.RemoveAll(dir) })
	prepare := exec.Command("sh", "-ec", `go build -o "$0/image`+standInBinary+`" ./internal/standin; . testdata/pack-image.sh
		cd "$0"; chmod -R 755 .; pack image '{"User":"65532"}'`, dir)
	prepare.Env = append(os.Environ(), "CGO_ENABLED=0", "GOARCH="+runtime.GOARCH)
	if out, err := prepare.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	image, queue := filepath.Join(dir, "image.tar"), make(chan string, len(applications))
	for _, application := range applications {
		queue <- application
	}
	close(queue)

	hosts := fleet.New(t, fleet.Config{Dir: dir, Program: binaries.cluster, Env: []string{"HOME=" + filepath.Join(dir, "home")}})
	var mu sync.Mutex
	var failures []string
	var workers sync.WaitGroup
	defer workers.Wait()
	for i := range kubeCorpusNodes {
		node, err := startCorpusNode(t.Context(), hosts, fmt.Sprint("n", i), image)
		if err != nil {
			t.Fatal(err)
		}
		workers.Go(func() {
			for application := range queue {
				a := &kubeApplication{node: node, image: image, dir: filepath.Join(dir, filepath.Base(application))}
				err := a.run(t.Context(), application)
				if errors.Is(err, errMismatch) {
					t.Errorf("%s: %v", application, err)
				}
				if mu.Lock(); err != nil {
					failures = append(failures, fmt.Sprintf("%s: %.500v", filepath.Base(application), err))
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	for _, node := range hosts.Nodes() {
		if err := awaitUnmounted(t.Context(), node); err != nil {
			t.Error(err)
		}
	}
	slices.Sort(failures)
	started := len(applications) - len(failures)
	t.Logf("%s\n%d of %d applications start", strings.Join(failures, "\n"), started, len(applications))
	if float64(started) < kubeCorpusMinShare*float64(len(applications)) {
		t.Errorf("fewer than %.0f%% of the applications start", 100*kubeCorpusMinShare)
	}
}

// awaitUnmounted waits until a one-node cluster has removed the networks and volumes of its deleted
// allocations. The node's own overlay network stays for some minutes after its last node port.
func awaitUnmounted(ctx context.Context, node *fleet.Node) error {
	return fleet.Wait(ctx, waitTimeout, "the removal of all mounts", func(ctx context.Context) error {
		nodes, _, err := node.API().Nodes(ctx, api.Query{})
		if err != nil {
			return err
		}
		overlay := filepath.Join(node.Data(), "networks", cluster.IDFrom(nodes[0].ID, 1).String())
		if mounts := slices.DeleteFunc(fleet.Mounts(node.Dir), func(m string) bool { return m == overlay }); len(mounts) > 0 {
			return fmt.Errorf("still mounted: %v", mounts)
		}
		return nil
	})
}

// errMismatch fails the test whatever the share: the application runs, but not as its manifests say.
var errMismatch = errors.New("it differs from the manifests")

// kubeApplication is an application with stand-ins.
type kubeApplication struct {
	node       *fleet.Node
	image, dir string
	objects    []kubeValue
}

func namespaceOf(object kubeValue) string {
	return cmp.Or(kubeText(object, "metadata", "namespace"), "default")
}

func (a *kubeApplication) kube(ctx context.Context, args ...string) (stdout, stderr string, err error) {
	stdout, stderr, err = a.node.Run(ctx, a.node.Program(ctx, append([]string{"kube"}, args...)...))
	if _, cause, found := strings.Cut(stderr, "Error: "); found {
		err = fmt.Errorf("%s: %s", args[0], strings.Join(strings.Fields(cause), " "))
	}
	return stdout, stderr, err
}

var suggestedCommand = regexp.MustCompile("run `cluster ((?:kube create|volume create) [^`]+)`")

func (a *kubeApplication) run(ctx context.Context, source string) (err error) {
	if a.objects, err = readKubeObjects(source); err != nil {
		return err
	}
	namespaces := map[string]bool{}
	for _, o := range a.objects {
		if podTemplate(o) != nil {
			namespaces[namespaceOf(o)] = true
			err = errors.Join(err, a.replaceContainers(o))
		}
		if o["kind"] == "PersistentVolume" {
			err = errors.Join(err, a.moveHostPath(kubeAt[kubeValue](o, "spec", "hostPath")))
		}
	}
	all, file := slices.Clone(a.objects), a.dir+".json"
	for namespace := range namespaces {
		all = append(all, checkerObjects(namespace)...)
		_, _ = a.node.CLI(ctx, "namespace", "apply", namespace) // the push reports a failure
		_, failure := a.node.CLI(ctx, "image", "push", "-detach", "-namespace", namespace, "-file", a.image, standInImage)
		err = errors.Join(err, failure)
	}
	if err = errors.Join(err, writeKubeObjects(file, all)); err != nil {
		return err
	}
	apply := []string{"apply", "-p", "test", "-f", file, "--timeout", "3m", "--accept-unprotected"}
	_, stderr, err := a.kube(ctx, apply...)
	if commands := suggestedCommand.FindAllStringSubmatch(stderr, -1); err != nil && len(commands) > 0 {
		for _, command := range commands {
			_, _ = a.node.CLI(ctx, strings.Fields(command[1])...) // applying reports what is still missing
		}
		_, _, err = a.kube(ctx, apply...)
	}
	if err == nil {
		err = a.check(ctx, apply)
	}
	for namespace := range namespaces {
		_, _, failure := a.kube(ctx, "delete", "-n", namespace, "-p", "test", "--volumes", "--yes", "--ignore-not-found")
		_, _, _ = a.kube(ctx, "delete", "-n", namespace, "secret,cm", "--all") // the supplied ones, if any
		err = cmp.Or(err, failure)
	}
	return err
}

// checkerObjects returns a pod, and policies that add to the application's so that it can reach all pods.
func checkerObjects(namespace string) (objects []kubeValue) {
	text := strings.NewReplacer("NAME", checkerName, "SPACE", namespace, "IMAGE", standInImage, "BINARY", standInBinary).Replace(`[
		{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "NAME", "namespace": "SPACE", "labels": {"NAME": "true"}},
			"spec": {"containers": [{"name": "main", "image": "IMAGE", "command": ["BINARY", "serve"]}]}},
		{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "NAME", "namespace": "SPACE"}, "spec": {"podSelector": {},
			"ingress": [{"from": [{"podSelector": {"matchLabels": {"NAME": "true"}}}]}], "egress": [{"to": [{"podSelector": {}}]}]}}]`)
	_ = json.Unmarshal([]byte(text), &objects) // it is valid
	return objects
}

func (a *kubeApplication) moveHostPath(hostPath kubeValue) error {
	if hostPath == nil {
		return nil
	}
	dir := filepath.Join(a.dir, kubeText(hostPath, "path"))
	hostPath["path"], hostPath["type"] = dir, nil
	return os.MkdirAll(dir, 0o777)
}

// targetPorts returns, for each port of a Service that selects the pods, the port that they listen on.
func targetPorts(service, workload kubeValue) map[[2]string]string { // by protocol and port
	template, selector := podTemplate(workload), kubeAt[kubeValue](service, "spec", "selector")
	if service["kind"] != "Service" || namespaceOf(service) != namespaceOf(workload) || len(selector) == 0 {
		return nil
	}
	for key := range selector {
		if kubeText(template, "metadata", "labels", key) != kubeText(selector, key) {
			return nil
		}
	}
	targets := map[[2]string]string{}
	for _, p := range kubeList(service, "spec", "ports") {
		target, protocol := cmp.Or(kubeText(p, "targetPort"), kubeText(p, "port")), cmp.Or(kubeText(p, "protocol"), "TCP")
		for _, c := range kubeList(template, "spec", "containers") {
			for _, own := range kubeList(c, "ports") {
				if own["name"] == target && cmp.Or(kubeText(own, "protocol"), "TCP") == protocol {
					target = kubeText(own, "containerPort")
				}
			}
		}
		if strings.Trim(target, "0123456789") == "" {
			targets[[2]string{strings.ToLower(protocol), kubeText(p, "port")}] = target
		}
	}
	return targets
}

func runsToCompletion(workload kubeValue) bool {
	return cmp.Or(kubeText(podTemplate(workload), "spec", "restartPolicy"), "Always") != "Always"
}

// replaceContainers also removes the resources, because the test's host is small.
func (a *kubeApplication) replaceContainers(workload kubeValue) (err error) {
	pod := kubeAt[kubeValue](podTemplate(workload), "spec")
	ports := map[string]bool{}
	for _, service := range a.objects {
		for port, target := range targetPorts(service, workload) {
			ports[port[0]+"/"+target] = true
		}
	}
	containers := kubeList(pod, "containers")
	for i, c := range slices.Concat(containers, kubeList(pod, "initContainers")) {
		command := []string{standInBinary, "serve"}
		if i == 0 {
			command = slices.AppendSeq(command, maps.Keys(ports))
		}
		if i < len(containers) && runsToCompletion(workload) || i >= len(containers) && c["restartPolicy"] != "Always" {
			command = []string{standInBinary, "report"}
		}
		c["image"], c["command"] = standInImage, command
		for _, probe := range []string{"startupProbe", "readinessProbe", "livenessProbe"} {
			if len(kubeAt[kubeValue](c, probe)) > 0 {
				c[probe] = kubeValue{"exec": kubeValue{"command": []string{standInBinary, "report"}}, "timeoutSeconds": 60}
			}
		}
		for _, key := range []string{"args", "lifecycle", "resources", "workingDir"} {
			delete(c, key)
		}
	}
	for _, v := range kubeList(pod, "volumes") {
		err = errors.Join(err, a.moveHostPath(kubeAt[kubeValue](v, "hostPath")))
	}
	return err
}

func (a *kubeApplication) check(ctx context.Context, apply []string) error {
	var problems []error
	for _, workload := range a.objects {
		if podTemplate(workload) == nil || runsToCompletion(workload) || kubeText(workload, "spec", "replicas") == "0" {
			continue
		}
		for _, c := range kubeList(podTemplate(workload), "spec", "containers") {
			problems = append(problems, a.checkContainer(ctx, workload, c))
		}
		for _, service := range a.objects {
			if !kubeAt[bool](podTemplate(workload), "spec", "hostNetwork") {
				problems = append(problems, a.checkService(ctx, service, targetPorts(service, workload)))
			}
		}
	}
	if out, _, err := a.kube(ctx, apply...); !strings.Contains(out, "Everything is up to date") {
		problems = append(problems, fmt.Errorf("a second apply changes something: %v\n%s", err, out))
	}
	if err := errors.Join(problems...); err != nil {
		return fmt.Errorf("%w: %w", errMismatch, err)
	}
	return nil
}

func (a *kubeApplication) checkService(ctx context.Context, service kubeValue, targets map[[2]string]string) (err error) {
	for port, target := range targets {
		if kubeText(service, "spec", "clusterIP") == "None" {
			port[1] = target
		}
		address := fmt.Sprintf("%s.%s.svc.cluster.local:%s", kubeText(service, "metadata", "name"), namespaceOf(service), port[1])
		err = errors.Join(err, fleet.Wait(ctx, 20*time.Second, address, func(ctx context.Context) error {
			got, stderr, _ := a.kube(ctx, "exec", "-n", namespaceOf(service), checkerName, "--", standInBinary, "dial", port[0], address)
			if got != target {
				return fmt.Errorf("port %q responds, want %s: %s", got, target, stderr)
			}
			return nil
		}))
	}
	return err
}

// data returns the content of a ConfigMap or Secret of the manifests.
func (a *kubeApplication) data(namespace, kind, name string) map[string]string {
	data := map[string]string{}
	for _, o := range a.objects {
		if o["kind"] != kind || kubeText(o, "metadata", "name") != name || namespaceOf(o) != namespace {
			continue
		}
		for _, field := range []string{"data", "binaryData", "stringData"} {
			for key := range kubeAt[kubeValue](o, field) {
				if data[key] = kubeText(o, field, key); field == "binaryData" || field == "data" && kind == "Secret" {
					decoded, _ := base64.StdEncoding.DecodeString(data[key])
					data[key] = string(decoded)
				}
			}
		}
	}
	return data
}

// wantedEnv leaves out the values that depend on the pod or on expansion.
func (a *kubeApplication) wantedEnv(namespace string, c kubeValue) map[string]string {
	env := map[string]string{}
	for _, from := range kubeList(c, "envFrom") {
		for kind, field := range map[string]string{"ConfigMap": "configMapRef", "Secret": "secretRef"} {
			for key, value := range a.data(namespace, kind, kubeText(from, field, "name")) {
				env[kubeText(from, "prefix")+key] = value
			}
		}
	}
	for _, e := range kubeList(c, "env") {
		name, value := kubeText(e, "name"), kubeText(e, "value")
		if env[name] = value; e["valueFrom"] != nil || strings.Contains(value, "$(") || strings.Contains(value, "$$") {
			delete(env, name)
		}
		for kind, field := range map[string]string{"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"} {
			if value, exists := a.data(namespace, kind, kubeText(e, "valueFrom", field, "name"))[kubeText(e, "valueFrom", field, "key")]; exists {
				env[name] = value
			}
		}
		if kubeText(e, "valueFrom", "fieldRef", "fieldPath") == "metadata.namespace" {
			env[name] = namespace
		}
	}
	return env
}

// wantedMounts returns the mount points, which are true if they must be writable, and the files' content.
func (a *kubeApplication) wantedMounts(namespace string, pod, c kubeValue) (mounts map[string]bool, files map[string]string) {
	mounts, files = map[string]bool{}, map[string]string{}
	for _, m := range kubeList(c, "volumeMounts") {
		var volume kubeValue // nil for a claim template
		for _, v := range kubeList(pod, "volumes") {
			if v["name"] == m["name"] {
				volume = v
			}
		}
		target := path.Join("/", kubeText(m, "mountPath"))
		owned := (volume == nil || volume["persistentVolumeClaim"] != nil) && kubeText(pod, "securityContext", "fsGroup") != ""
		mounts[target] = m["readOnly"] != true && (volume["emptyDir"] != nil || owned)
		for kind, field := range map[string]string{"ConfigMap": "configMap", "Secret": "secret"} {
			data := a.data(namespace, kind, kubeText(volume, field, "name")+kubeText(volume, field, "secretName"))
			if items := kubeList(volume, field, "items"); len(items) > 0 && len(data) > 0 {
				all := data
				data = map[string]string{}
				for _, item := range items {
					data[kubeText(item, "path")] = all[kubeText(item, "key")]
				}
			}
			for name, content := range data {
				if subpath := kubeText(m, "subPath"); subpath == "" {
					files[path.Join(target, name)] = content
				} else if subpath == name {
					files[target] = content
				}
			}
		}
	}
	return mounts, files
}

func (a *kubeApplication) checkContainer(ctx context.Context, workload, c kubeValue) error {
	pod, namespace := kubeAt[kubeValue](podTemplate(workload), "spec"), namespaceOf(workload)
	target := kubeText(workload, "kind") + "/" + kubeText(workload, "metadata", "name")
	mounts, files := a.wantedMounts(namespace, pod, c)
	out, _, err := a.kube(ctx, slices.AppendSeq([]string{"exec", "-n", namespace, "-c", kubeText(c, "name"), target, "--", standInBinary, "report"}, maps.Keys(files))...)
	var got struct {
		UID, GID json.Number
		Groups   []json.Number
		Env      []string
		Writable map[string]bool
		Digests  map[string]string
	}
	if err = cmp.Or(err, json.Unmarshal([]byte(out), &got)); err != nil {
		return err
	}
	expect := func(holds bool, format string, args ...any) {
		if !holds {
			err = errors.Join(err, fmt.Errorf("%s, container %s: %s", target, c["name"], fmt.Sprintf(format, args...)))
		}
	}
	setting := func(key string) json.Number {
		return json.Number(cmp.Or(kubeText(c, "securityContext", key), kubeText(pod, "securityContext", key)))
	}
	expect(got.UID == cmp.Or(setting("runAsUser"), "65532"), "the user is %s", got.UID)
	expect(got.GID == cmp.Or(setting("runAsGroup"), "0"), "the group is %s", got.GID)
	expect(setting("fsGroup") == "" || slices.Contains(append(got.Groups, got.GID), setting("fsGroup")), "the groups are %s", got.Groups)
	for name, value := range a.wantedEnv(namespace, c) {
		expect(slices.Contains(got.Env, name+"="+value), "%s is not %q", name, value)
	}
	for target, mustBeWritable := range mounts {
		writable, mounted := got.Writable[target]
		expect(mounted && (writable || !mustBeWritable), "%s is mounted: %t, and writable: %t", target, mounted, writable)
	}
	for name, content := range files {
		expect(got.Digests[name] == fmt.Sprintf("%x", sha256.Sum256([]byte(content))), "%s has other content: %s", name, got.Digests[name])
	}
	return err
}
