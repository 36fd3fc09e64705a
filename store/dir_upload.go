package store

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// A multipart upload is the folder uploads/ID with these files. The file part-NUMBER-OFFSET-SIZE-MD5 is empty; it shows
// that the content of that part is complete.
const (
	uploadInfo = "upload.json"
	uploadData = "data"
	uploadPart = "part-%d-%d-%d-%s"
)

// uploadRecord is the content of upload.json.
type uploadRecord struct {
	Key    []byte // JSON would change a string that is not UTF-8
	Header map[string]string
}

func (d *directory) StartUpload(_ context.Context, key string, header map[string]string) (Upload, error) {
	u := Upload{Key: key, ID: rand.Text()}
	r, err := d.open("start the upload of", key)
	if err != nil {
		return u, err
	}
	defer func() { _ = r.Close() }()
	record, err := json.Marshal(uploadRecord{[]byte(key), header})
	if err != nil {
		return u, d.wrap("start the upload of", key, err)
	}
	unlock, err := d.lock(r) // see removeAbandoned
	if err != nil {
		return u, d.wrap("start the upload of", key, err)
	}
	defer unlock()
	for name, content := range map[string][]byte{uploadData: nil, uploadInfo: record} {
		f, err := create(r, uploads+u.ID+"/"+name)
		if err == nil {
			_, err = f.Write(content)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			return u, d.wrap("start the upload of", key, err)
		}
	}
	return u, nil
}

func (d *directory) PutPart(_ context.Context, u Upload, p Part, body io.Reader) (Part, error) {
	r, err := d.open("upload a part of", u.Key)
	if err != nil {
		return p, err
	}
	defer func() { _ = r.Close() }()
	folder := uploads + u.ID + "/"
	f, err := r.OpenFile(folder+uploadData, os.O_WRONLY, 0)
	if err != nil {
		return p, d.wrap("upload a part of", u.Key, err)
	}
	sum := md5.New()
	n, err := io.Copy(io.NewOffsetWriter(f, p.Offset), io.TeeReader(body, sum))
	err = errors.Join(err, f.Close())
	if err == nil && n != p.Size {
		err = fmt.Errorf("received %d bytes, expected %d", n, p.Size)
	}
	etag := hex.EncodeToString(sum.Sum(nil))
	if err == nil && p.ETag != "" && p.ETag != etag {
		err = fmt.Errorf("the content has the MD5 %s, expected %s", etag, p.ETag)
	}
	if err != nil {
		return p, d.wrap("upload a part of", u.Key, err)
	}
	p.ETag = etag
	done, err := r.OpenFile(folder+fmt.Sprintf(uploadPart, p.Number, p.Offset, p.Size, p.ETag), os.O_WRONLY|os.O_CREATE, privateFile.mode)
	if err == nil {
		err = done.Close()
	}
	return p, d.wrap("upload a part of", u.Key, err)
}

func (d *directory) Parts(_ context.Context, u Upload) ([]Part, error) {
	r, err := d.open("list the uploaded parts of", u.Key)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	entries, err := fs.ReadDir(r.FS(), uploads+u.ID)
	var parts []Part
	for _, e := range entries {
		var p Part
		if _, err := fmt.Sscanf(e.Name(), uploadPart, &p.Number, &p.Offset, &p.Size, &p.ETag); err == nil {
			parts = append(parts, p)
		}
	}
	slices.SortFunc(parts, func(a, b Part) int { return a.Number - b.Number })
	return parts, d.wrap("list the uploaded parts of", u.Key, err)
}

func (d *directory) FinishUpload(ctx context.Context, u Upload, parts []Part, condition string) (Object, error) {
	r, err := d.open("finish the upload of", u.Key)
	if err != nil {
		return Object{}, err
	}
	defer func() { _ = r.Close() }()
	o, err := d.finish(r, u, parts, condition)
	if err != nil {
		return Object{}, d.wrap("finish the upload of", u.Key, err)
	}
	return o, d.AbortUpload(ctx, u) // removes the rest of the folder
}

func (d *directory) finish(r *os.Root, u Upload, parts []Part, condition string) (Object, error) {
	record, err := readRecord(r, u.ID)
	if err != nil {
		return Object{}, err
	}
	if len(parts) == 0 {
		return Object{}, errors.New("the upload has no parts")
	}
	sum, size := md5.New(), int64(0)
	for i, p := range parts {
		part, err := hex.DecodeString(p.ETag)
		if err != nil || p.Number != i+1 {
			return Object{}, fmt.Errorf("part %d of %d is missing or has no MD5", i+1, len(parts))
		}
		sum.Write(part)
		size += p.Size
	}
	name := uploads + u.ID + "/" + uploadData
	f, err := r.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return Object{}, err
	}
	defer func() { _ = f.Close() }()
	if info, err := f.Stat(); err != nil {
		return Object{}, err
	} else if info.Size() != size {
		return Object{}, fmt.Errorf("the parts have %d bytes together, but the file has %d: %w", size, info.Size(), io.ErrShortWrite)
	}
	etag := fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
	return d.publish(r, file{File: f, name: name, etag: etag, header: record.Header, partSize: parts[0].Size}, u.Key, condition)
}

func readRecord(r *os.Root, id string) (uploadRecord, error) {
	var record uploadRecord
	data, err := r.ReadFile(uploads + id + "/" + uploadInfo)
	if err == nil {
		err = json.Unmarshal(data, &record)
	}
	return record, err
}

func (d *directory) AbortUpload(_ context.Context, u Upload) error {
	r, err := d.open("abort the upload of", u.Key)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	return d.wrap("abort the upload of", u.Key, r.RemoveAll(uploads+u.ID))
}

func (d *directory) Uploads(_ context.Context, prefix string) ([]Upload, error) {
	r, err := os.OpenRoot(d.root)
	if err != nil {
		return nil, d.wrap("list the uploads below", prefix, err)
	}
	defer func() { _ = r.Close() }()
	entries, err := fs.ReadDir(r.FS(), path.Clean(uploads))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var all []Upload
	for _, e := range entries {
		record, err := readRecord(r, e.Name())
		if err != nil || !strings.HasPrefix(string(record.Key), prefix) {
			continue // it is being created or removed
		}
		if info, err := e.Info(); err == nil {
			all = append(all, Upload{Key: string(record.Key), ID: e.Name(), Started: info.ModTime()})
		}
	}
	return all, d.wrap("list the uploads below", prefix, err)
}
