// This file has the mounts in which the container of `compose run` differs from its service.

package compose

// oneOffVolume mounts a new anonymous volume, which is deleted with the container.
func (t *taskBuilder) oneOffVolume(m serviceMount) {
	mount := t.config.block("mount").put("type", "volume").put("target", m.Target).set("readonly", m.ReadOnly)
	mount.optionalBlock("volume_options").set("no_copy", m.Volume != nil && m.Volume.NoCopy)
}
