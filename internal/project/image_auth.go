// This file reads the registry credentials in a task's auth block.

package project

import (
	"encoding/json"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// RegistryAuth has a task's own credentials for its image. They must never be stored or printed.
type RegistryAuth struct{ Username, Password string }

// TaskAuth returns the credentials in the task's auth block, or nil if it has none or only a node can
// evaluate them. items are those of the job's own variable: the job may have no access to any other.
func TaskAuth(jobID string, t *cluster.Task, items map[string]string) *RegistryAuth {
	text, _ := json.Marshal(t.Config["auth"]) // its Go type depends on how the job was decoded
	var auth RegistryAuth
	var blocks []RegistryAuth
	if json.Unmarshal(text, &blocks) == nil && len(blocks) == 1 {
		auth = blocks[0]
	} else if json.Unmarshal(text, &auth) != nil {
		return nil
	}
	evaluate := func(value string) string {
		for _, secret := range t.Secrets {
			key, isReference := strings.CutPrefix(value, "${secret."+secret.Name+".")
			if isReference && secret.Path == VariablePath(jobID) && strings.HasSuffix(key, "}") {
				return items[strings.TrimSuffix(key, "}")]
			}
		}
		if strings.Contains(value, "${") {
			return ""
		}
		return value
	}
	if auth = (RegistryAuth{evaluate(auth.Username), evaluate(auth.Password)}); auth.Username == "" || auth.Password == "" {
		return nil
	}
	return &auth
}
