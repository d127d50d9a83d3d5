package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// explainImages reports the job's pushed images that no live node has. An image that keeps a task
// from starting is added to that cause. Any other becomes a note: nodes may still have it cached.
func (di *DiagnosisInput) explainImages(d *Diagnosis) {
	for _, image := range di.Images {
		if slices.ContainsFunc(image.Holders, func(h ImageHolder) bool {
			n := di.node(h.NodeID)
			return h.Whole && n != nil && n.Alive()
		}) {
			continue
		}
		name := image.ShortName()
		problem := fmt.Sprintf("no live node has the pushed image %q", name)
		push := Remedy{commandLine("cluster", "image", "push", name), "pushes it again; run it where the image was built or saved"}
		if image.Namespace != DefaultNamespace {
			push.Command = commandLine("cluster", "image", "push", "-namespace="+image.Namespace, name)
		}
		explained := false
		for i := range d.Causes {
			if c := &d.Causes[i]; c.Code == CauseImageMissing && di.failsOn(c, image) {
				c.Details, c.Remedies, explained = append([]string{problem}, c.Details...), append([]Remedy{push}, withCommand(c.Remedies)...), true
			}
		}
		if !explained && image.UsedBy(di.Job) {
			d.Notes = append(d.Notes, fmt.Sprintf("%s, so tasks cannot start on a node that has not cached it: push it again with `%s`", problem, push.Command))
		}
	}
}

// failsOn reports whether the cause is about the image. The text has the name after interpolation.
func (di *DiagnosisInput) failsOn(c *Cause, image *PushedImage) bool {
	if strings.Contains(c.Text, fmt.Sprintf("image %q", image.ShortName())) {
		return true
	}
	g := di.Job.Group(c.TaskGroup)
	if g == nil || g.Task(c.Task) == nil {
		return false
	}
	name, _ := g.Task(c.Task).Config["image"].(string)
	return name != "" && image.matchesName(name)
}

// withCommand drops the remedies that are only general advice.
func withCommand(remedies []Remedy) []Remedy {
	return slices.DeleteFunc(slices.Clone(remedies), func(r Remedy) bool { return r.Command == "" })
}
