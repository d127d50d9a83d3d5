// This file downloads the binaries of a published release, and verifies them.

package binaries

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/transfer"
)

// ReleaseKey is the RSA public key that verifies releases, as base64 of its PKIX form. `make release`
// sets it at link time. A build without it refuses downloads.
var ReleaseKey string

const (
	// defaultReleaseURL has a directory vVERSION for each release. install.sh has the same default.
	defaultReleaseURL = "https://" + ModulePath + "/releases/download"
	checksumsFile     = "SHA256SUMS"
	signatureFile     = checksumsFile + ".sig"
	maxChecksumsSize  = 1 << 20     // also limits the signature
	stallTimeout      = time.Minute // how long the server may send nothing
)

// releaseArchitectures lists the agents of a release: GOARCH, and the end of the file name.
var releaseArchitectures = [][2]string{{"amd64", "amd64"}, {"arm64", "arm64"}, {"arm", "armv7"}}

// Release is a published version whose checksums have a valid signature.
type Release struct {
	// Files lists the Linux binaries. A file exists only after [Release.Download].
	Files []File

	url *url.URL // of the release's directory
	dir string   // temporary, for the downloads
}

// OpenRelease downloads and verifies the checksums of a version, from CLUSTER_RELEASE_URL or the
// project's releases. The caller must close the release.
func OpenRelease(c *cli.Context, version string) (*Release, error) {
	return openRelease(c.Ctx(), cmp.Or(c.App.Getenv("CLUSTER_RELEASE_URL"), defaultReleaseURL), ReleaseKey, version)
}

func openRelease(ctx context.Context, location, encodedKey, version string) (*Release, error) {
	version = strings.TrimPrefix(version, "v")
	if !regexp.MustCompile(`^\d+\.\d+\.\d+([-+][0-9A-Za-z.+-]{1,100})?$`).MatchString(version) {
		return nil, fmt.Errorf("read flag -version %q: expected a version such as 1.2.3", cli.TruncateInput(version))
	}
	key, err := parseReleaseKey(encodedKey)
	if err != nil {
		return nil, fmt.Errorf("download version %s: %w", version, err)
	}
	base, err := url.Parse(location)
	if err != nil || base.Host == "" || base.Scheme != "https" && base.Scheme != "http" {
		return nil, errors.New("read CLUSTER_RELEASE_URL: expected a URL such as https://mirror.example.com/cluster")
	}
	r := &Release{url: base.JoinPath("v" + version)}
	sums, err := r.signedChecksums(ctx, key)
	if err != nil {
		return nil, err
	}
	if r.dir, err = os.MkdirTemp("", "cluster-release-"); err != nil {
		return nil, fmt.Errorf("download version %s: %w", version, err)
	}
	// The signed names contain the version, so a server cannot substitute another release.
	for _, arch := range releaseArchitectures {
		name := fmt.Sprintf("cluster_%s_linux_%s", version, arch[1])
		if sum, found := sums[name]; found {
			r.Files = append(r.Files, File{Path: filepath.Join(r.dir, name), OS: "linux", Arch: arch[0], SHA256: sum})
		}
	}
	if len(r.Files) == 0 {
		r.Close()
		return nil, fmt.Errorf("download version %s: the files at %s belong to another version: check the server", version, r.url.Redacted())
	}
	return r, nil
}

func parseReleaseKey(encoded string) (*rsa.PublicKey, error) {
	if encoded == "" {
		return nil, errors.New("this build has no release key, so it cannot verify downloads: " +
			"use the CLI of a release, or build the binaries with `make release`")
	}
	der, err := base64.StdEncoding.DecodeString(encoded)
	var parsed any
	if err == nil {
		parsed, err = x509.ParsePKIXPublicKey(der)
	}
	key, ok := parsed.(*rsa.PublicKey)
	if err != nil || !ok {
		return nil, errors.New("the release key of this build is not an RSA public key: use the CLI of a release")
	}
	return key, nil
}

// signedChecksums returns the release's checksums by file name, if their signature is valid.
func (r *Release) signedChecksums(ctx context.Context, key *rsa.PublicKey) (map[string]string, error) {
	var text, signature bytes.Buffer
	if err := download(ctx, http.DefaultClient, r.url.JoinPath(checksumsFile), &text, maxChecksumsSize); err != nil {
		return nil, err
	}
	if err := download(ctx, http.DefaultClient, r.url.JoinPath(signatureFile), &signature, maxChecksumsSize); err != nil {
		return nil, err
	}
	digest := sha256.Sum256(text.Bytes())
	if rsa.VerifyPKCS1v15(key, crypto.SHA256, digest[:], signature.Bytes()) != nil {
		return nil, fmt.Errorf("verify %s: the signature is not valid, so the release may have been altered: do not use these files",
			r.url.JoinPath(checksumsFile).Redacted())
	}
	return parseChecksums(text.String()), nil
}

// Download fetches and verifies one of the release's files, unless it has done so before.
func (r *Release) Download(c *cli.Context, f File) error {
	if _, err := os.Stat(f.Path); err == nil {
		return nil
	}
	fmt.Fprintf(c.Out.ErrOut, "Downloading %s\n", r.url.JoinPath(filepath.Base(f.Path)).Redacted())
	bar := transfer.NewProgressBar(c, "downloaded")
	defer bar.Clear()
	return r.download(c.Ctx(), f, func(n int) { bar.Update(bar.Total+int64(n), "") })
}

// download creates f.Path only if the content matches the signed checksum.
func (r *Release) download(ctx context.Context, f File, progress func(bytes int)) error {
	from := r.url.JoinPath(filepath.Base(f.Path))
	partial, err := os.CreateTemp(r.dir, "partial-")
	if err != nil {
		return fmt.Errorf("download %s: %w", from.Redacted(), err)
	}
	sum := sha256.New()
	err = download(ctx, http.DefaultClient, from, io.MultiWriter(partial, sum, progressWriter(progress)), maxBinarySize)
	if err := errors.Join(err, partial.Close()); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != f.SHA256 {
		return fmt.Errorf("verify %s: the file does not match its signed checksum, so it is damaged or was altered: try again, or check the server",
			from.Redacted())
	}
	return os.Rename(partial.Name(), f.Path)
}

// Close deletes the downloads. It does nothing for a nil release.
func (r *Release) Close() {
	if r != nil {
		_ = os.RemoveAll(r.dir) // the directory is temporary
	}
}

// progressWriter reports the size of each write.
type progressWriter func(bytes int)

func (w progressWriter) Write(p []byte) (int, error) {
	w(len(p))
	return len(p), nil
}

// download copies a file of at most limit bytes.
func download(ctx context.Context, client *http.Client, from *url.URL, to io.Writer, limit int64) error {
	errStalled := fmt.Errorf("the server sent nothing for %s: try again", stallTimeout)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer stall.Stop()

	err := copyResponse(ctx, client, from, io.MultiWriter(to, progressWriter(func(int) { stall.Reset(stallTimeout) })), limit)
	if err != nil {
		return fmt.Errorf("download %s: %w", from.Redacted(), cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

func copyResponse(ctx context.Context, client *http.Client, from *url.URL, to io.Writer, limit int64) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, from.String(), nil)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("%w: check the network, or set CLUSTER_RELEASE_URL to a mirror", failure.Err)
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusNotFound:
		return errors.New("the server does not have this file: check that the version has been released")
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("the server responded with %d %s: try again later", response.StatusCode, http.StatusText(response.StatusCode))
	}
	tooLarge := fmt.Errorf("the file is larger than %d MiB: check the server", limit>>20)
	if response.ContentLength > limit {
		return tooLarge
	}
	n, err := io.Copy(to, io.LimitReader(response.Body, limit+1))
	if n > limit {
		return tooLarge
	}
	return err
}
