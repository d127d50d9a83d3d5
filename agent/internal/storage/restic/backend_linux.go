// This file translates a destination into restic's options and environment.

package restic

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/bucket"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
)

// backend is how restic reaches one repository. args has no secrets.
type backend struct {
	args, env []string
	files     []*os.File // in memory, for ssh
	sshLog    string     // the path of one of them, or ""
}

func (b *backend) Close() {
	for _, f := range b.files {
		f.Close()
	}
}

// openBackend makes no requests. The caller closes the result after restic has exited.
func openBackend(d api.DestinationConfig, repository string) (b *backend, err error) {
	if d.RepositoryPasswords[repository] == "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "the servers have sent no password for repository %s", repository)
	}
	b = new(backend)
	location := strings.TrimRight(d.Location, "/") + "/" + repository
	switch {
	case path.IsAbs(location):
		err = checkDirectory(d.Location)
	case resticspec.IsREST(location):
		b.env = []string{"RESTIC_REST_USERNAME=" + d.RESTUsername, "RESTIC_REST_PASSWORD=" + d.RESTPassword}
	case resticspec.IsSFTP(location):
		err = b.useSSH(d)
	default:
		location, err = b.useS3(d, location)
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	if d.BandwidthLimit > 0 {
		b.args = append(b.args, "--limit-upload", strconv.FormatInt(max(1, d.BandwidthLimit>>10), 10))
	}
	b.env = append(b.env, "RESTIC_REPOSITORY="+location)
	return b, nil
}

// checkDirectory keeps restic from creating the destination, because backups would then fill the disk
// under an unmounted mount point.
func checkDirectory(dir string) error {
	_, err := os.Stat(dir)
	if os.IsNotExist(err) {
		return cluster.Errorf(cluster.CodeNotFound, "directory %s does not exist: create it, or mount its disk", dir)
	}
	return err
}

// useS3 returns the location in restic's syntax.
func (b *backend) useS3(d api.DestinationConfig, location string) (string, error) {
	endpoint, err := url.Parse(cmp.Or(d.Endpoint, "https://s3."+cmp.Or(d.Region, "us-east-1")+".amazonaws.com"))
	if err != nil || endpoint.Scheme != "https" && endpoint.Scheme != "http" || endpoint.Host == "" ||
		endpoint.User != nil || strings.Trim(endpoint.Path, "/")+endpoint.RawQuery != "" {
		return "", cluster.Errorf(cluster.CodeInvalid, "invalid endpoint: restic needs https://HOST or https://HOST:PORT")
	}
	lookup, known := map[string]string{"": "auto", "auto": "auto", "path": "path", "virtual": "dns"}[d.AddressingStyle]
	if !known {
		return "", cluster.Errorf(cluster.CodeInvalid, "invalid addressing style %.40q: expected auto, path or virtual", d.AddressingStyle)
	}
	b.args = []string{"--option", "s3.bucket-lookup=" + lookup}
	if d.AccessKeyID == "" || d.SecretAccessKey == "" { // restic would use the host's own credentials
		b.args = append(b.args, "--option", "s3.unsafe-anonymous-auth=true")
	}
	b.env = []string{"AWS_ACCESS_KEY_ID=" + d.AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + d.SecretAccessKey,
		"AWS_SESSION_TOKEN=" + d.SessionToken, "AWS_DEFAULT_REGION=" + cmp.Or(d.Region, bucket.Region(endpoint.Hostname()))}
	address := url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host, Path: "/" + strings.TrimPrefix(location, "s3://")}
	return "s3:" + address.String(), nil
}

// useSSH falls back on the SSH configuration of the agent's user for what the destination lacks.
func (b *backend) useSSH(d api.DestinationConfig) error {
	options := []string{"BatchMode=yes", "ConnectTimeout=10", "ServerAliveInterval=15", "ServerAliveCountMax=8"}
	if d.SSHKey != "" {
		file, err := b.share(d.SSHKey)
		if err != nil {
			return err
		}
		options = append(options, "IdentityFile="+file, "IdentitiesOnly=yes")
	}
	if d.HostKey != "" {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(d.HostKey)) // it takes a leading host name for options
		if err != nil {
			return fmt.Errorf("read host key: %w", err)
		}
		file, err := b.share("* " + string(ssh.MarshalAuthorizedKey(key)))
		if err != nil {
			return err
		}
		options = append(options, "UserKnownHostsFile="+file, "GlobalKnownHostsFile=/dev/null",
			"StrictHostKeyChecking=yes", "UpdateHostKeys=no", "CheckHostIP=no")
	}
	log, err := b.share("") // restic can lose what ssh prints just before it exits
	b.args, b.sshLog = []string{"--option", "sftp.args=-E" + log + " -o" + strings.Join(options, " -o")}, log
	return err
}

// sshMessages returns what ssh has logged, or nil for another backend.
func (b *backend) sshMessages() []byte {
	text, _ := os.ReadFile(b.sshLog)
	return text
}

// share returns a path of a file with the text that ssh can open, although it is on no disk.
func (b *backend) share(text string) (string, error) {
	fd, err := unix.MemfdCreate("ssh", unix.MFD_CLOEXEC)
	if err != nil {
		return "", fmt.Errorf("pass a key to ssh: %w", err)
	}
	file := os.NewFile(uintptr(fd), "ssh")
	b.files = append(b.files, file)
	_, err = file.WriteString(strings.TrimSpace(text) + "\n")
	self, linkErr := os.Readlink("/proc/self") // ssh closes the files that it inherits
	return fmt.Sprintf("/proc/%s/fd/%d", self, fd), cmp.Or(err, linkErr, file.Chmod(0o600))
}
