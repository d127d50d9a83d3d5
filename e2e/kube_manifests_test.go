// This file reads real Kubernetes applications for tests, without the translator's code.

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// kubeValue is an object, or a map in one.
type kubeValue = map[string]any

// kubeAt returns the value at a path, or the zero value.
func kubeAt[T any](value any, path ...string) T {
	for _, key := range path {
		m, _ := value.(kubeValue)
		value = m[key]
	}
	result, _ := value.(T)
	return result
}

func kubeList(value any, path ...string) (items []kubeValue) {
	for _, item := range kubeAt[[]any](value, path...) {
		items = append(items, kubeAt[kubeValue](item))
	}
	return items
}

// kubeText returns a scalar as text, or "".
func kubeText(value any, path ...string) string {
	if scalar := kubeAt[any](value, path...); scalar != nil {
		return fmt.Sprint(scalar)
	}
	return ""
}

// podTemplate returns nil for an object without pods.
func podTemplate(object kubeValue) kubeValue {
	switch object["kind"] {
	case "Pod":
		return object
	case "CronJob":
		return kubeAt[kubeValue](object, "spec", "jobTemplate", "spec", "template")
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job":
		return kubeAt[kubeValue](object, "spec", "template")
	}
	return nil
}

// kubeApplications returns the directories in $CLUSTER_KUBE_CORPUS.
func kubeApplications(t *testing.T) (dirs []string) {
	skipIfShort(t)
	corpus := os.Getenv("CLUSTER_KUBE_CORPUS")
	if corpus == "" {
		t.Skip("CLUSTER_KUBE_CORPUS is not set")
	}
	files, _ := filepath.Glob(filepath.Join(corpus, "*/*.y*ml"))
	for _, file := range files {
		dirs = append(dirs, filepath.Dir(file))
	}
	if len(dirs) == 0 {
		t.Fatalf("%s has no applications", corpus)
	}
	return slices.Compact(dirs)
}

// readKubeObjects returns an application's objects, except for Helm's tests.
func readKubeObjects(dir string) (objects []kubeValue, _ error) {
	files, _ := filepath.Glob(filepath.Join(dir, "*.y*ml"))
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
			var document yaml.Node
			var object kubeValue
			if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return nil, err
			}
			if dropRepeatedKeys(&document); document.Decode(&object) != nil {
				return nil, fmt.Errorf("%s:%d: not an object", file, document.Line)
			}
			if object != nil && object["kind"] != "Kustomization" && !strings.HasPrefix(kubeText(object, "metadata", "annotations", "helm.sh/hook"), "test") {
				objects = append(objects, object)
			}
		}
	}
	return objects, nil
}

func dropRepeatedKeys(n *yaml.Node) {
	for i, seen := len(n.Content)-2, map[string]bool{}; n.Kind == yaml.MappingNode && i >= 0; i -= 2 {
		key := n.Content[i].Value
		if seen[key] {
			n.Content = slices.Delete(n.Content, i, i+2)
		}
		seen[key] = true
	}
	for _, child := range n.Content {
		dropRepeatedKeys(child)
	}
}

func writeKubeObjects(file string, objects []kubeValue) error {
	text, err := json.Marshal(kubeValue{"apiVersion": "v1", "kind": "List", "items": objects})
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}
