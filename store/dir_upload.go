package store

import (
	"cmp"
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
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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
	u, err := d.startUpload(key, header, func(in folder) error { return in.createFile(uploadData, nil) })
	return u, d.wrap("start the upload of", key, err)
}

// startUpload creates the folder of an upload, in which addData must create uploadData.
func (d *directory) startUpload(key string, header map[string]string, addData func(folder) error) (Upload, error) {
	u := Upload{Key: key, ID: rand.Text()}
	if err := checkFileKey(key); err != nil {
		return u, err
	}
	record, err := json.Marshal(uploadRecord{[]byte(key), header})
	if err != nil {
		return u, err
	}
	unlock, err := d.lock() // see removeAbandonedUploads
	if err != nil {
		return u, err
	}
	defer unlock()
	w, err := d.makeWayTo(uploads + u.ID + "/")
	if err != nil {
		return u, err
	}
	defer w.close()
	if err := addData(w.last()); err != nil {
		return u, err
	}
	return u, w.last().createFile(uploadInfo, record)
}

// createFile writes a private file.
func (f folder) createFile(name string, content []byte) error {
	file, err := f.openFile(name, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Close())
}

// setAside makes a sealed file the data of a new upload: see Aside.
func (d *directory) setAside(f file, key string) (Object, error) {
	u, err := d.startUpload(key, f.header, func(in folder) error { return unix.Renameat(f.folder.fd(), f.name, in.fd(), uploadData) })
	if err != nil {
		return Object{}, err
	}
	return f.keepAside(u)
}

// keepAside stores the record of a sealed file that stays in its upload, and returns the result of that write.
func (f file) keepAside(u Upload) (Object, error) {
	if err := setAttribute(f.File, recordAttribute, []byte(f.record.String())); err != nil {
		return Object{}, err
	}
	o, err := describe(f.File, u.Key)
	o.Version = u.ID
	return o, err
}

// openUpload returns the way to the folder of an upload.
func (d *directory) openUpload(u Upload) (*way, error) {
	if err := cmp.Or(checkFileKey(u.Key), checkFileKey(u.ID)); err != nil {
		return nil, err
	}
	return d.walkTo(uploads + u.ID + "/")
}

// openData opens the data of an upload for writing.
func (f folder) openData() (*os.File, error) {
	data, err := f.openFile(uploadData, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if s, err := statusOf(data); err != nil || s.links > 1 { // its other name may be outside of the store
		return nil, errors.Join(ErrChanged, err, data.Close())
	}
	return data, nil
}

func (d *directory) PutPart(_ context.Context, u Upload, p Part, body io.Reader) (Part, error) {
	p, err := d.putPart(u, p, body)
	return p, d.wrap("upload a part of", u.Key, err)
}

func (d *directory) putPart(u Upload, p Part, body io.Reader) (Part, error) {
	w, err := d.openUpload(u)
	if err != nil {
		return p, err
	}
	defer w.close()
	f, err := w.last().openData()
	if err != nil {
		return p, err
	}
	sum := md5.New()
	n, err := copySparse(f, p.Offset, io.TeeReader(body, sum))
	// The file that marks the part must not reach the disk first: the next run would skip the lost data.
	err = errors.Join(err, f.Sync(), f.Close())
	etag := hex.EncodeToString(sum.Sum(nil))
	switch {
	case err != nil:
		return p, err
	case n != p.Size:
		return p, fmt.Errorf("received %d bytes, expected %d", n, p.Size)
	case p.ETag != "" && p.ETag != etag:
		return p, fmt.Errorf("the content has the MD5 %s, expected %s", etag, p.ETag)
	}
	p.ETag = etag
	return p, w.last().createFile(fmt.Sprintf(uploadPart, p.Number, p.Offset, p.Size, p.ETag), nil)
}

func (d *directory) Parts(_ context.Context, u Upload) ([]Part, error) {
	w, err := d.openUpload(u)
	if err != nil {
		return nil, d.wrap("list the uploaded parts of", u.Key, err)
	}
	defer w.close()
	names, err := w.last().names()
	slices.Sort(names)
	var parts []Part
	for _, name := range names {
		var p Part
		if _, err := fmt.Sscanf(name, uploadPart, &p.Number, &p.Offset, &p.Size, &p.ETag); err == nil {
			parts = append(parts, p)
		}
	}
	slices.SortFunc(parts, func(a, b Part) int { return a.Number - b.Number })
	return parts, d.wrap("list the uploaded parts of", u.Key, err)
}

func (d *directory) FinishUpload(ctx context.Context, u Upload, parts []Part, condition string) (Object, error) {
	o, err := d.finish(u, parts, condition)
	if err != nil || condition == Aside {
		return o, d.wrap("finish the upload of", u.Key, err)
	}
	return o, d.AbortUpload(ctx, u) // removes the rest of the folder
}

func (d *directory) finish(u Upload, parts []Part, condition string) (Object, error) {
	w, err := d.openUpload(u)
	if err != nil {
		return Object{}, err
	}
	defer w.close()
	upload, err := w.last().readUpload()
	if err != nil {
		return Object{}, err
	}
	data, err := w.last().openData()
	if err != nil {
		return Object{}, err
	}
	defer func() { _ = data.Close() }()
	f := file{File: data, folder: w.last(), name: uploadData}
	if len(parts) == 0 {
		err = d.reopenSealed(&f, upload.Header)
	} else {
		err = d.sealParts(&f, parts, upload.Header)
	}
	switch {
	case err != nil:
		return Object{}, err
	case condition == Aside:
		return f.keepAside(u)
	}
	return d.publish(f, u.Key, condition)
}

// reopenSealed completes a file that was set aside, as seal has left it.
func (d *directory) reopenSealed(f *file, header map[string]string) error {
	s, err := statusOf(f.File)
	if err != nil {
		return err
	}
	f.header = header
	f.entry, _ = d.entryIn(header)
	f.record = parseRecord(attribute(f.File, recordAttribute))
	if !f.record.describes(s) {
		return errors.New("the upload has no parts")
	}
	return nil
}

// sealParts seals a file that consists of parts.
func (d *directory) sealParts(f *file, parts []Part, header map[string]string) error {
	sum, size := md5.New(), int64(0)
	for i, p := range parts {
		part, err := hex.DecodeString(p.ETag)
		if err != nil || p.Number != i+1 {
			return fmt.Errorf("part %d of %d is missing or has no MD5", i+1, len(parts))
		}
		sum.Write(part)
		size += p.Size
	}
	s, err := statusOf(f.File)
	switch {
	case err != nil:
		return err
	case s.size != size:
		// The upload was begun for a larger version of the file. Only a new one can succeed.
		return fmt.Errorf("%w: the parts have %d bytes together, but the file has %d", ErrChanged, size, s.size)
	}
	if err := f.setPartSize(parts[0].Size); err != nil {
		return err
	}
	return d.seal(f, fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts)), header)
}

// readUpload returns the record in the folder of an upload.
func (f folder) readUpload() (uploadRecord, error) {
	var record uploadRecord
	text, err := f.readFile(uploadInfo)
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	return record, err
}

func (d *directory) AbortUpload(_ context.Context, u Upload) error {
	return d.wrap("abort the upload of", u.Key, d.abortUpload(u))
}

func (d *directory) abortUpload(u Upload) error {
	if err := checkFileKey(u.ID); err != nil {
		return err
	}
	w, err := d.walkTo(uploads + u.ID)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer w.close()
	return w.last().removeWithFiles(w.name)
}

func (d *directory) Uploads(_ context.Context, prefix string) ([]Upload, error) {
	all, err := d.listUploads(prefix)
	return all, d.wrap("list the uploads below", prefix, err)
}

func (d *directory) listUploads(prefix string) (all []Upload, _ error) {
	w, err := d.wayTo(uploads)
	if err != nil {
		return nil, err
	}
	defer w.close()
	if err := w.advance(); err == unix.ENOENT {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	ids, err := w.last().names()
	slices.Sort(ids)
	for _, id := range ids {
		if u, found := w.last().describeUpload(id); found && strings.HasPrefix(u.Key, prefix) {
			all = append(all, u)
		}
	}
	return all, err
}

// describeUpload returns the upload in a subfolder. It is not found while it is being created or removed.
func (f folder) describeUpload(id string) (u Upload, found bool) {
	upload, err := f.sub(id)
	if err != nil {
		return Upload{}, false
	}
	defer func() { _ = upload.Close() }()
	record, err := upload.readUpload()
	s, statErr := statusOf(upload.File)
	return Upload{Key: string(record.Key), ID: id, Started: time.Unix(0, s.modified)}, err == nil && statErr == nil
}
