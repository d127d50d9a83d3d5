// This file translates the backup hooks in a pod's annotations into task actions.

package kube

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
)

const (
	// ownAnnotationPrefix precedes the name of an action. With containerSuffix, the key names its container.
	ownAnnotationPrefix = "x-cluster/"
	containerSuffix     = ".container"
)

// veleroHooks has the prefix of Velero's annotations for the actions that it has too.
var veleroHooks = map[string]string{
	backupaction.Before: "pre.hook.backup.velero.io/",
	backupaction.After:  "post.hook.backup.velero.io/",
}

// freezesFileSystem matches a common Velero hook. A local volume is a directory, so here it would freeze
// the node's disk, on which the backup then waits to write its copy.
var freezesFileSystem = lazy.Regexp(`\b(fsfreeze|xfs_freeze)\b`)

// podAction is an action that the annotations define.
type podAction struct {
	name      string
	words     []string
	container string
}

// readActions returns the valid actions of a pod. containers starts with the default one.
func (b *jobBuilder) readActions(containers []field) (actions []podAction) {
	b.checkOwnAnnotations()
	for _, name := range backupaction.All {
		command, container, refuse := b.actionAnnotations(name)
		if !command.exists() {
			container.noEffect("add the annotation with the command")
			continue
		}
		words, valid := parseCommand(command.str())
		i := slices.IndexFunc(containers, func(c field) bool {
			return container.str() == "" || c.node.Str("name") == container.str()
		})
		switch {
		case !valid:
			refuse(command, `the hook cannot run: write its command as a JSON array, such as '["sh", "-c", "sync"]'`)
		case i < 0:
			refuse(container, "the hook cannot run, because the pod has no such container or sidecar: correct the name")
		case slices.ContainsFunc(words, freezesFileSystem().MatchString):
			command.warn("the hook is left out, because it would freeze the node's disk: remove it; a backup pauses the pod itself")
		case !b.mountsPersistentVolume(containers[i]):
			command.warn("has no effect, because container %q has no volume that can be backed up: mount a claim in it",
				containers[i].node.Str("name"))
		default:
			actions = append(actions, podAction{name: name, words: words, container: containers[i].node.Str("name")})
		}
	}
	return actions
}

// actionAnnotations returns the annotations of an action, and how to report an invalid one. Velero's
// apply unless the pod has its own. They cause only warnings, because Kubernetes accepts any value.
func (b *jobBuilder) actionAnnotations(name string) (command, container field, refuse func(field, string, ...any)) {
	all, velero := b.meta.get("annotations"), veleroHooks[name]
	command, container = all.get(ownAnnotationPrefix+name), all.get(ownAnnotationPrefix+name+containerSuffix)
	if command.exists() || velero == "" || !all.get(velero+"command").exists() {
		return command, container, field.fail
	}
	container.noEffect("use " + velero + "container for Velero's hook")
	all.get(velero+"on-error").noEffect("a hook that fails also fails the backup", "Fail")
	all.get(velero + "timeout").noEffect("a hook has 5 minutes")
	return all.get(velero + "command"), all.get(velero + "container"), field.warn
}

// checkOwnAnnotations reports misspelled annotations, and those of a workload instead of its pods.
func (b *jobBuilder) checkOwnAnnotations() {
	isAction := func(key string) bool {
		name, isOwn := strings.CutPrefix(strings.TrimSuffix(key, containerSuffix), ownAnnotationPrefix)
		return isOwn && slices.Contains(backupaction.All, name)
	}
	for _, a := range b.meta.get("annotations").entries() {
		if strings.HasPrefix(a.key(), ownAnnotationPrefix) && !isAction(a.key()) {
			a.warn("unknown annotation, which has no effect: after %s, use one of %s", ownAnnotationPrefix,
				strings.Join(backupaction.All, ", "))
		}
	}
	for _, a := range b.translator.root(b.object).get("metadata", "annotations").entries() {
		if b.object.Kind != Pod && isAction(a.key()) {
			a.warn("has no effect here: move it to the annotations of the pod template")
		}
	}
}

// parseCommand reads a command in Velero's format: a JSON array, or a program without arguments.
func parseCommand(text string) (words []string, valid bool) {
	if text = strings.TrimSpace(text); !strings.HasPrefix(text, "[") {
		return []string{text}, len(strings.Fields(text)) == 1
	}
	err := json.Unmarshal([]byte(text), &words)
	return words, err == nil && len(words) > 0 && words[0] != ""
}

func (b *jobBuilder) mountsPersistentVolume(container field) bool {
	return slices.ContainsFunc(container.get("volumeMounts").list(), func(m field) bool {
		v := b.volumes[m.node.Str("name")]
		return v != nil && v.typ == persistentVolume
	})
}

func (t *taskBuilder) backupActions() {
	for _, a := range t.actions {
		if a.container != t.taskName {
			continue
		}
		var words []hclblock.Expression
		for _, word := range a.words {
			words = append(words, t.expression(literal(word)))
		}
		t.task.Block("action", a.name).Put("command", words[0]).Set("args", words[1:])
	}
}
