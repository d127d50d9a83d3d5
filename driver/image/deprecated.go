package image

import (
	"context"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/distribution/reference"
)

// Ask is the former name of [PeerPuller.Resolve].
//
// Deprecated: Use [PeerPuller.Resolve].
func (p *PeerPuller) Ask(ctx context.Context, r Registries, ref reference.Named) (found *RemoteImage, unreachable bool, err error) {
	return p.Resolve(ctx, r, ref)
}

// Told is the former name of [PeerPuller.ResolveFromPeers].
//
// Deprecated: Use [PeerPuller.ResolveFromPeers].
func (p *PeerPuller) Told(ctx context.Context, ref reference.Named) *RemoteImage {
	return p.ResolveFromPeers(ctx, ref)
}

// Look is the former name of [PeerPuller.FindLayers].
//
// Deprecated: Use [PeerPuller.FindLayers].
func (p *PeerPuller) Look(ctx context.Context, found *RemoteImage, baseLayers int) bool {
	return p.FindLayers(ctx, found, baseLayers)
}

// Carry is the former name of [PeerPuller.Pull].
//
// Deprecated: Use [PeerPuller.Pull].
func (p *PeerPuller) Carry(ctx context.Context, found *RemoteImage, name string, baseLayers int, load func(write func(context.Context, io.Writer) error) error, onProgress func(string)) error {
	return p.Pull(ctx, found, name, baseLayers, load, onProgress)
}

// Begins is the former name of [RemoteImage.CommonBaseLayers].
//
// Deprecated: Use [RemoteImage.CommonBaseLayers].
func (r *RemoteImage) Begins(others []string) (n int) {
	return r.CommonBaseLayers(others)
}

// Suits is the former name of [Shared.Matches].
//
// Deprecated: Use [Shared.Matches].
func (s *Shared) Suits(name string) bool {
	return s.Matches(name)
}

// Depot is the former name of [BlobStore].
//
// Deprecated: Use [BlobStore].
type Depot = BlobStore

// OpenDepot is the former name of [OpenBlobStore].
//
// Deprecated: Use [OpenBlobStore].
func OpenDepot(dir string) (*BlobStore, error) {
	return OpenBlobStore(dir)
}

// Carrier is the former name of [PeerPuller].
//
// Deprecated: Use [PeerPuller].
type Carrier = PeerPuller

// OpenCarrier is the former name of [OpenPeerPuller].
//
// Deprecated: Use [OpenPeerPuller].
func OpenCarrier(dir string, from Peers) (*PeerPuller, error) {
	return OpenPeerPuller(dir, from)
}

// Neighbours is the former name of [Peers].
//
// Deprecated: Use [Peers].
type Neighbours = Peers

// Sight is the former name of [PeerImages].
//
// Deprecated: Use [PeerImages].
type Sight = PeerImages

// Keys is the former name of [AuthConfig].
//
// Deprecated: Use [AuthConfig].
type Keys = AuthConfig

// Offer is the former name of [RemoteImage].
//
// Deprecated: Use [RemoteImage].
type Offer = RemoteImage

// Ungiven is the former name of [WrapPeerError].
//
// Deprecated: Use [WrapPeerError].
func Ungiven(err, otherErr error) error {
	return WrapPeerError(err, otherErr)
}

// Meant is the former name of [ResolvePushed].
//
// Deprecated: Use [ResolvePushed].
func Meant(ctx context.Context, from Peers, namespace string, ref reference.Named, hasFallback bool) (*cluster.PushedImage, error) {
	return ResolvePushed(ctx, from, namespace, ref, hasFallback)
}

// Mistaken is the former name of [SuggestPushed].
//
// Deprecated: Use [SuggestPushed].
func Mistaken(ctx context.Context, from Peers, namespace string, ref reference.Named, err error) error {
	return SuggestPushed(ctx, from, namespace, ref, err)
}

// Suits is the former name of [CheckArchitecture].
//
// Deprecated: Use [CheckArchitecture].
func Suits(pushed *cluster.PushedImage) error {
	return CheckArchitecture(pushed)
}

// Answered is the former name of [IsRegistryResponse].
//
// Deprecated: Use [IsRegistryResponse].
func Answered(err error) bool {
	return IsRegistryResponse(err)
}

// Latest is the former name of [IsLatest].
//
// Deprecated: Use [IsLatest].
func Latest(ref reference.Named) bool {
	return IsLatest(ref)
}

// HasRoom is the former name of [CheckDiskSpace].
//
// Deprecated: Use [CheckDiskSpace].
func HasRoom(dir string, more int64) error {
	return CheckDiskSpace(dir, more)
}
