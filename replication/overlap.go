package replication

import (
	"net"
	"net/url"
	"path/filepath"
	"strings"
)

// Overlaps reports whether the configuration shows that one of two folders is in the other. Their stores may have different
// names. It can't see that two host names, two accounts or a link lead to the same store: see store.Same.
func (l Location) Overlaps(other Location) bool {
	switch {
	case l.Name == "" || other.Name == "": // the source of recovery points is no store
		return false
	case l.Name == other.Name, l.sameBucket(other.Settings):
		return l.PrefixOverlaps(other)
	case l.sameFileSystem(other.Settings):
		return beginAlike(l.path(), other.path())
	}
	return false
}

// MayOverlap reports whether two folders overlap if their credentials belong to one account. Each tenant of Ceph RGW has its
// own names of buckets.
func (l Location) MayOverlap(other Location) bool {
	return l.sameBucketName(other.Settings) && l.PrefixOverlaps(other)
}

// PrefixOverlaps reports whether two folders would overlap if they were in the same store.
func (l Location) PrefixOverlaps(other Location) bool { return beginAlike(l.Prefix, other.Prefix) }

func beginAlike(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// path returns the path of a folder in a directory, with "/" at its end.
func (l Location) path() string {
	return strings.TrimSuffix(filepath.Join(l.Dir, l.Prefix), "/") + "/"
}

func (s Settings) sameBucket(other Settings) bool {
	sameAccount := s.S3.CredentialsFile == other.S3.CredentialsFile && s.S3.Profile == other.S3.Profile
	return sameAccount && s.sameBucketName(other)
}

func (s Settings) sameBucketName(other Settings) bool {
	sameName := s.S3.Bucket != "" && s.S3.Bucket == other.S3.Bucket
	return sameName && serverOf(s.S3.Endpoint) == serverOf(other.S3.Endpoint)
}

// serverOf returns the host of an endpoint in one spelling, with its port unless that is the default.
func serverOf(endpoint string) string {
	u, err := url.Parse(strings.ToLower(endpoint))
	if err != nil {
		return endpoint
	}
	port := u.Port()
	if port == "80" || port == "443" {
		port = ""
	}
	return net.JoinHostPort(u.Hostname(), port)
}

// sameFileSystem reports whether both stores are directories that one host can have.
func (s Settings) sameFileSystem(other Settings) bool {
	if s.Dir == "" || other.Dir == "" {
		return false
	}
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	apart := differ(s.Node, other.Node) || differ(s.Site, other.Site)
	return s.Shared || other.Shared || !apart
}
