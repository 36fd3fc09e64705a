package machine

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"libvirt.org/go/libvirtxml"
)

const checkpointPrefix = "pharos."

// checkpoints are those of one dataset and target on an active machine.
//
// A checkpoint is a bitmap in each image, and a record in libvirt. Only the bitmaps count. The record is written
// again when it is needed, because it does not follow a migration, and does not notice a replaced image.
type checkpoints struct {
	machine Machine
	series  string   // see Source.Series
	devices []string // the disks in the format qcow2
}

// newName returns a name that no checkpoint ever had: an old copy of an image may still have its bitmap.
func (c checkpoints) newName() string { return c.name(strconv.FormatInt(time.Now().UnixMicro(), 10)) }

func (c checkpoints) name(suffix string) string { return checkpointPrefix + c.series + "." + suffix }

// checkpointXML returns "" without devices.
func checkpointXML(name string, devices ...string) string {
	if len(devices) == 0 {
		return ""
	}
	c := libvirtxml.DomainCheckpoint{
		Name: name, CreationTime: strconv.FormatInt(time.Now().Unix(), 10), Disks: new(libvirtxml.DomainCheckpointDisks),
		Description: "Pharos reads only the blocks that have changed since this checkpoint. Without it, it reads all.",
	}
	for _, d := range devices {
		c.Disks.Disks = append(c.Disks.Disks, libvirtxml.DomainCheckpointDisk{Name: d, Checkpoint: "bitmap", Bitmap: name})
	}
	text, _ := c.Marshal() // it has only plain fields
	return text
}

// examine returns the reason for each disk that has no intact bitmap of a checkpoint. It deletes the broken bitmaps,
// and records the others.
func (c checkpoints) examine(name string) (map[string]Reason, error) {
	faults := map[string]Reason{}
	if name == "" || len(c.devices) == 0 {
		for _, d := range c.devices {
			faults[d] = BitmapMissing
		}
		return faults, nil
	}
	if valid, err := c.machine.validateCheckpoint(checkpointXML(name, c.devices...)); valid || err != nil {
		return faults, err
	}
	var intact []string
	for _, d := range c.devices {
		switch valid, err := c.machine.validateCheckpoint(checkpointXML(name, d)); {
		case err != nil:
			return nil, err
		case valid:
			intact = append(intact, d)
		case c.deleteBitmap(name, d) == nil:
			faults[d] = BitmapBroken
		default:
			faults[d] = BitmapMissing
		}
	}
	if len(intact) == 0 {
		return faults, c.machine.forgetCheckpoint(name)
	}
	return faults, c.machine.recordCheckpoint(checkpointXML(name, intact...))
}

// deleteBitmap deletes the bitmap of one disk, and with it the record. It fails if the disk has none.
func (c checkpoints) deleteBitmap(name, device string) error {
	if err := c.machine.recordCheckpoint(checkpointXML(name, device)); err != nil {
		return err
	}
	return c.machine.deleteCheckpoint(name)
}

// canTrack reports whether an image can have a bitmap. It can't if it is read-only, or has version 2 of qcow2.
func (c checkpoints) canTrack(device string) bool {
	name := c.name("test")
	return c.machine.createCheckpoint(checkpointXML(name, device)) == nil && c.machine.deleteCheckpoint(name) == nil
}

// keepOnly deletes all checkpoints of the series but one.
func (c checkpoints) keepOnly(keep string) error {
	names, err := c.machine.checkpointNames()
	if err != nil {
		return fmt.Errorf("list the checkpoints: %w", err)
	}
	for _, name := range names {
		suffix, own := strings.CutPrefix(name, c.name(""))
		inSeries := own && !strings.Contains(suffix, ".")
		if !inSeries || name == keep {
			continue
		}
		if c.machine.deleteCheckpoint(name) == nil {
			continue
		}
		for _, d := range c.devices {
			_ = c.deleteBitmap(name, d) // some are missing
		}
		if err := c.machine.forgetCheckpoint(name); err != nil {
			return fmt.Errorf("delete the checkpoint %s: %w", name, err)
		}
	}
	return nil
}
