package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
)

// S3 are the settings of a bucket.
type S3 struct {
	Endpoint        string // URL of the server
	Bucket          string
	Region          string // "us-east-1" if empty
	CredentialsFile string // empty: the role of the host
	Profile         string // in CredentialsFile
	CAFile          string // PEM; empty: the system's authorities
	VirtualHost     bool   // address the bucket as a host name instead of a path
	Lock            Lock
	// Network replaces the connections to the server in a simulation; nil otherwise.
	Network http.RoundTripper
}

type bucket struct {
	core   *minio.Core
	name   string
	where  string
	skew   *skew
	client http.RoundTripper // that of core

	names nameTest
	lock  Lock
	// denied is the Unix time at which the deletion of a version was last denied. Each attempt is in the audit log.
	denied atomic.Int64
	// seaweedFS reports that SeaweedFS has answered the last request of a listing.
	seaweedFS atomic.Bool
}

const (
	responseTimeout = 30 * time.Second // without progress of a request
	copyTimeout     = time.Hour        // the same at most, if the server may copy a whole object
	tries           = 4                // of a request, if its body can be sent again
	maxCAFile       = 4 << 20          // bytes
)

// OpenS3 returns the bucket. It does not connect.
func OpenS3(cfg S3) (Store, error) {
	u, err := url.Parse(cfg.Endpoint)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return nil, fmt.Errorf("endpoint %q: expected a URL such as https://s3.example:9000", cfg.Endpoint)
	}
	keys, err := openKeychain(cfg)
	if err != nil {
		return nil, err
	}
	transport := &renewing{caFile: cfg.CAFile}
	if err := transport.load(); err != nil {
		return nil, err
	}
	s := &skew{next: metered{watchdog{cmp.Or[http.RoundTripper](cfg.Network, transport), responseTimeout}, cfg.Endpoint, cfg.Bucket, keys}}
	client := &throttle{next: s}
	lookup := minio.BucketLookupPath
	if cfg.VirtualHost {
		lookup = minio.BucketLookupDNS
	}
	core, err := minio.NewCore(u.Host, &minio.Options{
		Creds: credentials.New(&provider{keys: keys}), Secure: u.Scheme == "https", Transport: verbatim{client},
		Region: cmp.Or(cfg.Region, "us-east-1"), BucketLookup: lookup, MaxRetries: tries,
	})
	if err != nil {
		return nil, fmt.Errorf("endpoint %s: %w", cfg.Endpoint, err)
	}
	return &bucket{core: core, name: cfg.Bucket, where: strings.TrimSuffix(cfg.Endpoint, "/") + "/" + cfg.Bucket, skew: s, client: client, lock: cfg.Lock}, nil
}

// renewing reads the file with the certificate authority again whenever the certificate of the server is rejected.
type renewing struct {
	caFile  string
	current atomic.Pointer[http.Transport]
}

func (r *renewing) load() error {
	t, err := newTransport(r.caFile)
	if err == nil {
		r.current.Store(t)
	}
	return err
}

func (r *renewing) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.current.Load().RoundTrip(req)
	if _, rejected := errors.AsType[*tls.CertificateVerificationError](err); rejected && r.caFile != "" {
		err = errors.Join(err, r.load())
	}
	return resp, err
}

// newTransport returns a client of HTTP/1.1. With HTTP/2, an aborted request would leave its stalled
// connection to the next attempt.
func newTransport(caFile string) (*http.Transport, error) {
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dial, Protocols: new(http.Protocols),
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}, TLSHandshakeTimeout: handshakeTime,
		MaxIdleConns: 512, MaxIdleConnsPerHost: 256, IdleConnTimeout: 90 * time.Second,
		WriteBufferSize: 64 << 10, ReadBufferSize: 64 << 10,
		DisableCompression: true, // objects with Content-Encoding: gzip are copied as they are
	}
	t.Protocols.SetHTTP1(true)
	if caFile == "" {
		return t, nil
	}
	pem, err := bounded.ReadFile(caFile, maxCAFile)
	if err != nil {
		return nil, fmt.Errorf("certificate authority: %w", err)
	}
	t.TLSClientConfig.RootCAs = x509.NewCertPool()
	if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("certificate authority %s: found no certificate, expected PEM", caFile)
	}
	return t, nil
}

// copying returns the context of a request for which the server may copy so many bytes before it
// answers. Some servers also do that to join the parts of an upload.
func copying(ctx context.Context, size int64) context.Context {
	const slowest = 256 << 10 // bytes per second, of a busy server with many copies at a time
	return withStallLimit(ctx, min(responseTimeout+time.Duration(size/slowest)*time.Second, copyTimeout))
}

// longLine is the round-trip time from which a connection uses BBR.
const longLine = 5 * time.Millisecond

// dial connects to a server.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: responseTimeout}
	conn, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	tune(conn)
	return conn, nil
}

// tune makes a TCP connection over a long line use BBR if the kernel has it. Other algorithms take each lost packet for
// congestion: with 1 % loss and 40 ms, a connection would reach only some Mbit/s.
//
// It also limits the data that waits in the socket. Megabytes there would hide the progress of a slow
// upload from the watchdog.
func tune(conn net.Conn) {
	const unsent = 256 << 10 // bytes; the data in flight does not count
	if raw, err := conn.(*net.TCPConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsent)
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			if err == nil && time.Duration(info.Rtt)*time.Microsecond > longLine {
				_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
			}
		})
	}
}

// CheckBBR returns an error if connections of this process can't use BBR.
func CheckBBR() error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(unix.SetsockoptString(s, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr"), unix.Close(s))
}

// maxSkew is the largest difference of the clocks with which S3 servers accept a signature.
const maxSkew = 15 * time.Minute

// skew measures the difference between the clocks of the store and of this node.
type skew struct {
	next  http.RoundTripper
	ahead atomic.Int64 // nanoseconds by which the store's clock is ahead
	last  atomic.Pointer[clockReading]
}

// RoundTrip compares the date of the response with the times of the request and of the response. The difference is only
// known to lie between two limits. The limit that is nearer to zero counts, or zero if that lies between them.
func (s *skew) RoundTrip(req *http.Request) (*http.Response, error) {
	sent := time.Now()
	resp, err := s.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		const age = 2 * time.Second // the header has whole seconds, and some servers renew it once per second
		least, most := time.Until(date), date.Add(age).Sub(sent)
		s.last.Store(&clockReading{date, time.Now()})
		s.ahead.Store(int64(max(least, min(most, 0))))
	}
	return resp, nil
}

func (b *bucket) String() string { return b.where }

func (b *bucket) IsBucket() bool { return true }

func (b *bucket) IsTree() bool { return false }

func (b *bucket) local(t time.Time) time.Time { return t.Add(-time.Duration(b.skew.ahead.Load())) }

func (b *bucket) Stat(ctx context.Context, key string) (Object, error) {
	o, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	if err != nil {
		return Object{}, b.wrap("read", key, err)
	}
	return b.object(o), nil
}

// object converts the answer to a GET or HEAD of a whole object.
func (b *bucket) object(o minio.ObjectInfo) Object {
	return Object{
		Key: o.Key, Size: o.Size, ETag: o.ETag, Modified: b.local(o.LastModified), Header: objectHeader(o.Headers),
		Encryption: o.Metadata.Get("X-Amz-Server-Side-Encryption"), Version: o.VersionID, Expires: !o.Expiration.IsZero(),
	}
}

func (b *bucket) Open(ctx context.Context, key string, r Range) (io.ReadCloser, Object, error) {
	return b.open(ctx, key, "", r)
}

// open reads a version of an object; the current version if that is empty.
func (b *bucket) open(ctx context.Context, key, version string, r Range) (io.ReadCloser, Object, error) {
	opt := minio.GetObjectOptions{VersionID: version}
	if r.ETag != "" {
		opt.Set("If-Match", `"`+r.ETag+`"`)
	}
	switch {
	case r.Length > 0:
		opt.Set("Range", fmt.Sprintf("bytes=%d-%d", r.Offset, r.Offset+r.Length-1))
	case r.Offset > 0:
		opt.Set("Range", fmt.Sprintf("bytes=%d-", r.Offset))
	}
	body, o, _, err := b.core.GetObject(ctx, b.name, key, opt)
	if r.ETag != "" && refusesCondition(err) { // the server may refuse all conditions, so the response decides
		return b.openUnchanged(ctx, key, version, r)
	}
	if err != nil {
		return nil, Object{}, b.wrap("read", key, err)
	}
	return body, b.object(o), nil
}

// openUnchanged is open without a condition in the request.
func (b *bucket) openUnchanged(ctx context.Context, key, version string, r Range) (io.ReadCloser, Object, error) {
	body, o, err := b.open(ctx, key, version, Range{Offset: r.Offset, Length: r.Length})
	switch {
	case errors.Is(err, ErrNotFound): // also for a range behind the end of another object
	case err != nil || o.ETag == r.ETag:
		return body, o, err
	default:
		_ = body.Close()
	}
	return nil, Object{}, b.wrap("read", key, ErrChanged)
}

// refusesCondition reports whether a server has found that a condition is not met, or does not support it.
func refusesCondition(err error) bool {
	return notImplemented(err) || minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed
}

func (b *bucket) Put(ctx context.Context, w Write) (Object, error) {
	err := cmp.Or(b.checkKey(ctx, w.Key, w.Size), b.checkSum(w.Key, w.MD5))
	if err != nil {
		return Object{}, err
	}
	opt := options(w.Header, w.If)
	opt.Mode, opt.RetainUntilDate, err = b.lockOf(ctx, w.Key)
	if err != nil {
		return Object{}, err
	}
	opt.DisableContentSha256 = true // the MD5 protects the content, and its header is signed
	body, release := lend(w.Body)
	defer release()
	u, err := b.core.PutObject(ctx, b.name, w.Key, body, w.Size, base64.StdEncoding.EncodeToString(w.MD5), "", opt)
	if err = b.wrap("write", w.Key, err); err != nil {
		if w.If != "" && errors.Is(err, ErrNotFound) {
			err = fmt.Errorf("%w: %w", ErrChanged, err)
		}
		return Object{}, err
	}
	// While versioning is suspended, all versions have the same ID.
	leavesOldVersion := w.Replaces != "" && u.VersionID != "" && u.VersionID != w.Replaces
	// Without permission, a lifecycle rule deletes old versions.
	if leavesOldVersion && time.Since(time.Unix(b.denied.Load(), 0)).Abs() > time.Hour {
		err := b.core.RemoveObject(ctx, b.name, w.Key, minio.RemoveObjectOptions{VersionID: w.Replaces})
		if minio.ToErrorResponse(err).Code == "AccessDenied" {
			b.denied.Store(time.Now().Unix())
		}
	}
	return Object{Key: w.Key, Size: w.Size, ETag: u.ETag, Modified: time.Now(), Version: u.VersionID}, nil
}

func options(header map[string]string, condition string) minio.PutObjectOptions {
	opt := minio.PutObjectOptions{UserMetadata: header}
	switch condition {
	case "":
	case Absent:
		opt.SetMatchETagExcept("*")
	default:
		opt.SetMatchETag(condition)
	}
	return opt
}

// largestCopy is the largest object that S3 copies with one request.
const largestCopy = 5 << 30

func (b *bucket) Copy(ctx context.Context, from Object, to string) error {
	err := b.copy(ctx, from, to)
	if minio.ToErrorResponse(err).Code != "InvalidArgument" && !refusesCondition(err) {
		return b.wrap("copy", from.Key, err)
	}
	// SeaweedFS calls an absent object invalid, and rejects the right ETag of some multipart uploads.
	now, statErr := b.Stat(ctx, from.Key)
	if statErr != nil {
		return statErr
	}
	if now.ETag != from.ETag {
		return b.wrap("copy", from.Key, ErrChanged)
	}
	from.ETag = ""
	return b.wrap("copy", from.Key, b.copy(ctx, from, to))
}

// copy copies an object if it has its ETag, or if that is empty.
func (b *bucket) copy(ctx context.Context, from Object, to string) (err error) {
	src := minio.CopySrcOptions{Bucket: b.name, Object: from.Key, MatchETag: from.ETag}
	dst := minio.CopyDestOptions{Bucket: b.name, Object: to}
	dst.Mode, dst.RetainUntilDate, err = b.lockOf(ctx, to)
	if err != nil {
		return err
	}
	ctx = copying(ctx, from.Size)
	if from.Size <= largestCopy {
		_, err = b.core.Client.CopyObject(ctx, dst, src)
	} else {
		_, err = b.core.ComposeObject(ctx, dst, src)
	}
	return err
}

func (b *bucket) Delete(ctx context.Context, key, etag string) error {
	// Few servers support conditions on deletes, so the condition is tested just before.
	now, err := b.Stat(ctx, key)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if now.ETag != etag {
		return b.wrap("delete", key, ErrChanged)
	}
	return b.wrap("delete", key, b.core.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}))
}

func (b *bucket) StartUpload(ctx context.Context, key string, header map[string]string) (Upload, error) {
	err := b.checkKey(ctx, key, 1) // an upload is never empty
	if err != nil {
		return Upload{}, err
	}
	opt := options(header, "")
	opt.Mode, opt.RetainUntilDate, err = b.lockOf(ctx, key)
	if err != nil {
		return Upload{}, err
	}
	id, err := b.core.NewMultipartUpload(ctx, b.name, key, opt)
	return Upload{Key: key, ID: id, Started: time.Now()}, b.wrap("start the upload of", key, err)
}

func (b *bucket) PutPart(ctx context.Context, u Upload, p Part, body io.Reader) (Part, error) {
	opt := minio.PutObjectPartOptions{DisableContentSha256: true}
	sum, err := hex.DecodeString(p.ETag)
	if err == nil {
		opt.Md5Base64 = base64.StdEncoding.EncodeToString(sum)
	}
	if err := b.checkSum(u.Key, sum); err != nil {
		return p, err
	}
	body, release := lend(body)
	defer release()
	o, err := b.core.PutObjectPart(ctx, b.name, u.Key, u.ID, p.Number, body, p.Size, opt)
	p.ETag = o.ETag
	return p, b.wrap("upload a part of", u.Key, err)
}

func (b *bucket) Parts(ctx context.Context, u Upload) ([]Part, error) {
	var parts []Part
	for marker := 0; ; {
		r, err := b.core.ListObjectParts(ctx, b.name, u.Key, u.ID, marker, 1000)
		if err != nil {
			return nil, b.wrap("list the uploaded parts of", u.Key, err)
		}
		for _, p := range r.ObjectParts {
			parts = append(parts, Part{Number: p.PartNumber, Size: p.Size, ETag: strings.Trim(p.ETag, `"`)})
		}
		if !r.IsTruncated || r.NextPartNumberMarker <= marker {
			return parts, nil
		}
		marker = r.NextPartNumberMarker
	}
}

func (b *bucket) FinishUpload(ctx context.Context, u Upload, parts []Part, condition string) (Object, error) {
	var size int64
	all := make([]minio.CompletePart, len(parts))
	for i, p := range parts {
		all[i] = minio.CompletePart{PartNumber: p.Number, ETag: p.ETag}
		size += p.Size
	}
	o, err := b.core.CompleteMultipartUpload(copying(ctx, size), b.name, u.Key, u.ID, all, options(nil, condition))
	return Object{Key: u.Key, Size: size, ETag: o.ETag, Modified: time.Now()}, b.wrap("finish the upload of", u.Key, err)
}

func (b *bucket) AbortUpload(ctx context.Context, u Upload) error {
	err := b.core.AbortMultipartUpload(ctx, b.name, u.Key, u.ID)
	if minio.ToErrorResponse(err).Code == "NoSuchUpload" {
		return nil
	}
	return b.wrap("abort the upload of", u.Key, err)
}

func (b *bucket) Uploads(ctx context.Context, prefix string) ([]Upload, error) {
	var all []Upload
	asked := prefix
	if strings.HasSuffix(prefix, "/") {
		asked = "" // MinIO lists the uploads of one key, or all
	}
	for key, id := "", ""; ; {
		r, err := b.core.ListMultipartUploads(ctx, b.name, asked, key, id, "", 1000)
		if err != nil {
			return nil, b.wrap("list the uploads below", prefix, err)
		}
		for _, u := range r.Uploads {
			if strings.HasPrefix(u.Key, prefix) {
				all = append(all, Upload{Key: u.Key, ID: u.UploadID, Started: b.local(u.Initiated)})
			}
		}
		if !r.IsTruncated || r.NextKeyMarker == key && r.NextUploadIDMarker == id {
			return all, nil
		}
		key, id = r.NextKeyMarker, r.NextUploadIDMarker
	}
}

func (b *bucket) PartSize(ctx context.Context, key string) (int64, error) {
	o, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{PartNumber: 1})
	if err != nil {
		return 0, b.wrap("read", key, err)
	}
	whole, err := b.Stat(ctx, key)
	if err != nil || o.Size < whole.Size || strings.HasSuffix(whole.ETag, "-1") {
		return o.Size, err
	}
	// SeaweedFS ignores the number of the part in HEAD, but not in GET.
	body, o, _, err := b.core.GetObject(ctx, b.name, key, minio.GetObjectOptions{PartNumber: 1})
	if err != nil {
		return 0, ctx.Err() // copies work with any size
	}
	if _ = body.Close(); o.Size >= whole.Size {
		return 0, nil
	}
	return o.Size, nil
}

func (b *bucket) Versioned(ctx context.Context) (bool, error) {
	v, err := b.versioning(ctx)
	// MinIO can exclude folders, whose overwritten and deleted objects are then gone.
	return v.Enabled() && len(v.ExcludedPrefixes) == 0, err
}

func (b *bucket) KeepsVersions(ctx context.Context) (bool, error) {
	v, err := b.versioning(ctx)
	return v.Enabled(), err
}

// versioning returns the zero value if the server has no versioning.
func (b *bucket) versioning(ctx context.Context) (minio.BucketVersioningConfiguration, error) {
	v, err := b.core.GetBucketVersioning(ctx, b.name)
	if notImplemented(err) {
		return minio.BucketVersioningConfiguration{}, nil
	}
	return v, b.wrap("read the versioning of", "", err)
}

// notImplemented reports whether a server does not support a request or one of its headers.
func notImplemented(err error) bool {
	r, ok := errors.AsType[minio.ErrorResponse](err)
	return ok && r.StatusCode == http.StatusNotImplemented
}

// Sync does nothing: a server acknowledges an object when it is durable.
func (b *bucket) Sync(context.Context) error { return nil }

// wrap adds the action and its object to an error, and classifies it.
func (b *bucket) wrap(action, key string, err error) error {
	if err == nil {
		return nil
	}
	if key == "" {
		key = "the bucket"
	}
	var r minio.ErrorResponse
	if !errors.As(err, &r) {
		return fmt.Errorf("%s: %s %s: %w", b.where, action, key, err)
	}
	kind := codes[r.Code]
	switch {
	case r.Code == "AccessDenied" && time.Duration(b.skew.ahead.Load()).Abs() > maxSkew:
		kind = ErrClock // the response to HEAD has no body with the real code
	case kind == ErrRejected, r.StatusCode == http.StatusNotImplemented, r.StatusCode == http.StatusRequestEntityTooLarge:
		return fmt.Errorf("%s: %s %s: %w: %w (%s)", b.where, action, key, ErrRejected, err, r.Code)
	case kind != nil:
	case r.StatusCode == http.StatusNotFound:
		kind = ErrNotFound
	case r.StatusCode == http.StatusPreconditionFailed:
		kind = ErrChanged
	case r.StatusCode == http.StatusForbidden:
		kind = ErrCredentials
	case r.StatusCode == http.StatusInsufficientStorage:
		kind = ErrFull
	case r.StatusCode > http.StatusNotImplemented && strings.HasPrefix(r.Code, "50"): // the codes of S3 servers are names
		kind = ErrUnavailable
	default:
		return fmt.Errorf("%s: %s %s: %w", b.where, action, key, err)
	}
	return fmt.Errorf("%s: %s %s: %w (%s)", b.where, action, key, kind, r.Code)
}

// codes maps the error codes of S3 servers to the errors of this package.
var codes = map[string]error{
	"NoSuchKey": ErrNotFound, "InvalidRange": ErrNotFound, "NoSuchUpload": ErrNotFound, "NoSuchBucket": ErrBucket,
	"PreconditionFailed": ErrChanged, "ConditionalRequestConflict": ErrChanged,
	"AccessDenied": ErrCredentials, "InvalidAccessKeyId": ErrCredentials, "SignatureDoesNotMatch": ErrCredentials,
	"ExpiredToken": ErrCredentials, "InvalidToken": ErrCredentials, "InvalidTokenId": ErrCredentials,
	"XAdminUserNotFound":   ErrCredentials, // versitygw
	"RequestTimeTooSkewed": ErrClock,
	"KeyTooLongError":      ErrKey, "XMinioInvalidObjectName": ErrKey, "XMinioInvalidResourceName": ErrKey, "DirectoryObjectContainsData": ErrKey,
	"InvalidObjectState": ErrArchived,
	"InvalidRequest":     ErrRejected, "InvalidArgument": ErrRejected, "MethodNotAllowed": ErrRejected, "MissingContentMD5": ErrRejected,
	"EntityTooLarge": ErrRejected, "EntityTooSmall": ErrRejected, "MetadataTooLarge": ErrRejected, "RequestHeaderSectionTooLarge": ErrRejected,
	"QuotaExceeded": ErrFull, "XMinioStorageFull": ErrFull, "InsufficientStorage": ErrFull,
}
