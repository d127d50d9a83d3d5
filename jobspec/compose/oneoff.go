// This file has the mounts in which the container of `compose run` differs from its service.

package compose

// oneOffVolume mounts a new anonymous volume, which is deleted with the container.
func (t *taskBuilder) oneOffVolume(m serviceMount) {
	mount := t.config.Block("mount").Put("type", "volume").Put("target", m.Target).Set("readonly", m.ReadOnly)
	mount.OptionalBlock("volume_options").Set("no_copy", m.Volume != nil && m.Volume.NoCopy)
}
