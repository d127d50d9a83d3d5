package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
)

// kubeAPIServer is a real kube-apiserver with etcd.
type kubeAPIServer struct {
	url    string
	client *http.Client
}

const kubeToken = "test"

func startKubeAPIServer(t *testing.T) kubeAPIServer {
	if _, err := exec.LookPath("kube-apiserver"); err != nil {
		t.Skip("needs kube-apiserver and etcd, which .ci/setup installs from conda-forge")
	}
	dir := t.TempDir()
	prepare := exec.Command("sh", "-ec", "openssl genrsa -out key 2048; echo "+kubeToken+",admin,1,system:masters >tokens")
	prepare.Dir = dir
	if out, err := prepare.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	start := func(line string) {
		words := strings.Fields(line)
		cmd, output := exec.Command(words[0], words[1:]...), new(bytes.Buffer)
		cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output, output
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			if _ = cmd.Wait(); t.Failed() {
				t.Logf("%s: …%s", words[0], output.Bytes()[max(output.Len()-300, 0):])
			}
		})
	}
	etcd, port := fmt.Sprint("http://127.0.0.1:", freePort(t)), freePort(t)
	start(fmt.Sprintf("etcd --unsafe-no-fsync --listen-client-urls %s --advertise-client-urls %[1]s --listen-peer-urls http://127.0.0.1:%d", etcd, freePort(t)))
	start(fmt.Sprintf("kube-apiserver --etcd-servers %s --bind-address 127.0.0.1 --secure-port %d --advertise-address 192.0.2.1 --endpoint-reconciler-type none "+
		"--cert-dir . --token-auth-file tokens --service-account-issuer test --service-account-key-file key --service-account-signing-key-file key "+
		"--service-cluster-ip-range 10.96.0.0/12 --allow-privileged --disable-admission-plugins ServiceAccount,NamespaceLifecycle", etcd, port))
	s := kubeAPIServer{fmt.Sprint("https://127.0.0.1:", port), &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}}
	if err := fleet.Wait(t.Context(), 3*time.Minute, "kube-apiserver", func(ctx context.Context) error {
		_, err := s.withDefaults(ctx, kubeValue{"apiVersion": "v1", "kind": "Service", "metadata": kubeValue{"name": "a"}, "spec": kubeValue{"ports": []any{kubeValue{"port": 80}}}})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

// withDefaults returns an object as the server would store it.
func (s kubeAPIServer) withDefaults(ctx context.Context, object kubeValue) (result kubeValue, _ error) {
	path, kind := "/apis/"+kubeText(object, "apiVersion"), kubeText(object, "kind")
	if object["apiVersion"] == "v1" {
		path = "/api/v1"
	}
	if kind != "Namespace" && kind != "PersistentVolume" {
		path += "/namespaces/" + cmp.Or(kubeText(object, "metadata", "namespace"), "default")
	}
	path += "/" + strings.NewReplacer("ingresss", "ingresses", "policys", "policies").Replace(strings.ToLower(kind)+"s")
	body, _ := json.Marshal(object)
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, s.url+path+"?dryRun=All", bytes.NewReader(body))
	request.Header.Set("Authorization", "Bearer "+kubeToken)
	request.Header.Set("Content-Type", "application/json")
	response, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&result); err != nil || response.StatusCode != http.StatusCreated {
		return nil, fmt.Errorf("%s: %s: %v", path, response.Status, result["message"])
	}
	return result, nil
}

// TestKubeDefaults requires that real manifests, and their forms with the defaults of a real API server, give
// the same jobs and no further warnings.
func TestKubeDefaults(t *testing.T) {
	testhost.Slow(t)
	applications := kubeApplications(t)
	server, workloads, defaultedWorkloads := startKubeAPIServer(t), 0, 0
	for _, dir := range applications {
		objects, err := readKubeObjects(dir)
		if err != nil {
			t.Fatal(err)
		}
		var defaulted []kubeValue
		for _, object := range objects {
			result, err := server.withDefaults(t.Context(), object)
			if podTemplate(object) != nil {
				if workloads++; err == nil {
					defaultedWorkloads++
				}
			}
			if err != nil { // a third-party kind, or one that the server refuses
				result = object
			}
			for i, port := range kubeList(object, "spec", "ports") {
				if port["nodePort"] == nil { // the server's choice is random
					delete(kubeList(result, "spec", "ports")[i], "nodePort")
				}
			}
			defaulted = append(defaulted, result)
		}
		want, known := convertKubeObjects(t, objects)
		got, warnings := convertKubeObjects(t, defaulted)
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				t.Errorf("%s: with defaults, line %d of the jobs is %.200q, want %.200q", dir, i+1, got[i], want[i])
				break
			}
		}
		for line := range strings.Lines(warnings) {
			if !strings.Contains(known, line) {
				t.Errorf("%s: only with defaults: %s", dir, line)
			}
		}
	}
	if t.Logf("the server has accepted %d of %d workloads", defaultedWorkloads, workloads); defaultedWorkloads < workloads*9/10 {
		t.Error("that is too few")
	}
}

// convertKubeObjects returns the lines of the jobs, and the other output.
func convertKubeObjects(t *testing.T, objects []kubeValue) (jobs []string, warnings string) {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), binaries.cluster, "kube", "convert", "-p", "test", "-f", "all.json")
	cmd.Dir, cmd.Stderr, cmd.Env = t.TempDir(), &stderr, append(os.Environ(), "NO_COLOR=1")
	if err := writeKubeObjects(filepath.Join(cmd.Dir, "all.json"), objects); err != nil {
		t.Fatal(err)
	}
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%v: %s", err, &stderr)
	}
	return append(strings.Split(string(out), "\n"), "the end"), stderr.String()
}
