package storetest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/scloudstack/pharos/integration/testkit"
)

// IsSeaweedFS reports whether the S3 server is SeaweedFS.
// docs/reference/replication.md lists its differences.
func IsSeaweedFS() bool { return os.Getenv("PHAROS_S3") == "seaweedfs" }

// seaweedFS returns the command that runs all parts of SeaweedFS in one process, without TLS.
func (s *Server) seaweedFS(t testing.TB, peers string) *exec.Cmd {
	t.Helper()
	if s.options == nil { // a restart needs the same ports
		for _, name := range []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc"} {
			s.options = append(s.options, fmt.Sprintf("-%s=%d", name, testkit.FreeAddress(t).Port()))
		}
	}
	ip, port, _ := net.SplitHostPort(s.address)
	cmd := exec.Command(filepath.Join(peers, "seaweedfs"), "server", "-dir="+s.Dir, "-ip="+ip, "-ip.bind="+ip,
		"-s3", "-s3.port="+port, "-s3.port.iceberg=0", "-master.telemetry=false", "-master.electionTimeout=500ms",
		"-volume.max=1000", "-volume.minFreeSpace=0", "-master.volumeSizeLimitMB=1024")
	cmd.Args = append(cmd.Args, s.options...)
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+AccessKey, "AWS_SECRET_ACCESS_KEY="+SecretKey)
	return cmd
}

// makeBucket creates a bucket unless it exists. It returns when the volume server stores objects.
func (s *Server) makeBucket(t testing.TB, name string) {
	t.Helper()
	transport, err := minio.DefaultTransport(false)
	if err != nil {
		t.Fatal(err)
	}
	defer transport.CloseIdleConnections()
	client, err := minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: "us-east-1", Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	testkit.Within(t, time.Minute, func() error {
		exists, err := client.BucketExists(t.Context(), name)
		if err == nil && !exists {
			err = client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{})
		}
		if err == nil {
			_, err = client.PutObject(t.Context(), name, "ready", strings.NewReader("x"), 1, minio.PutObjectOptions{})
		}
		if err != nil {
			return err
		}
		return client.RemoveObject(t.Context(), name, "ready", minio.RemoveObjectOptions{})
	})
}
