// Package builder is the "build" driver, which builds container images from Dockerfiles. It uses the
// built-in runtime, whichever engine runs the node's other containers.
//
// A build task waits for the CLI to attach (package buildsession), plans the Dockerfile (package
// dockerfile), and runs its steps one at a time. Each step gets an overlay of the previous layers,
// whose upper directory becomes the next layer. A RUN step is a container of the supervisor. COPY
// and ADD run in the agent, on a thread that is chrooted into the overlay, so that the kernel keeps
// every path inside the image. Only the layers of the target become archives, in the node's store
// of pushed images.
//
// A build ends with the agent that runs it. The next agent removes what it left.
//
//	images/                     base images; see package image
//	cache/NAMESPACE/keys/KEY    small records, such as the layer that a step produced
//	cache/NAMESPACE/layers/ID   a step's layer
//	cache/NAMESPACE/files/HEX   the content of a context file or download, by its SHA-256, unless a layer has it
//	cache/NAMESPACE/mounts/ID   a cache mount
//	cache/NAMESPACE/results/HEX the entries that the build of an image used, by the image's ID
//	cache.unsynced              the boot ID, while the cache has writes that a power loss could damage
//	trash/                      cache entries that are being removed
//	work/ALLOC/N/root           the mount point of an overlay, beside its upper and work directories
//	work/ALLOC/tmpfs            secrets and command output, which must not reach the disk
//
// # The path of an image build
//
//  1. The CLI (cmd/internal/project/imagebuild) checks the Dockerfile, and asks the servers for a
//     batch job with the driver build. The scheduler places it like any other, so builds add no
//     Raft entry type.
//  2. The CLI attaches to the task over a WebSocket. The node (agent/internal/builder) plans the
//     build, requests the files that it lacks, and runs each step on an overlay with the built-in
//     runtime.
//  3. The node stores the layers as parts of a pushed image. The CLI registers that image as
//     "cluster image push" does, and deletes the job.
package builder
