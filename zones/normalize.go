package zones

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
)

// shape is the required form of the data of a type, for types where miekg's parser accepts less,
// more or something else.
type shape struct {
	least, most int // number of words; most is 0 if there is no limit
	// normalize rewrites the words for miekg's parser. It returns a warning or an error.
	normalize func(words []textWord) (warning string, err error)
}

var shapes = map[uint16]shape{
	typeSOA:            {least: 7, most: 7, normalize: normalizeSOA},
	typeDS:             {least: 4},
	dns.TypeCAA:        {least: 3, normalize: normalizeCAA},
	dns.TypeCDNSKEY:    {least: 4, normalize: normalizeAlgorithm},
	dns.TypeCDS:        {least: 4},
	dns.TypeCERT:       {least: 4},
	dns.TypeCSYNC:      {least: 2, normalize: typesFrom(2)},
	dns.TypeDLV:        {least: 4},
	dns.TypeDNSKEY:     {least: 4, normalize: normalizeAlgorithm},
	dns.TypeEUI48:      {least: 1},
	dns.TypeEUI64:      {least: 1},
	dns.TypeGID:        {least: 1},
	dns.TypeGPOS:       {least: 3, most: 3, normalize: normalizeGPOS},
	dns.TypeHTTPS:      {least: 2, normalize: normalizeSvcParams},
	dns.TypeHINFO:      {least: 2, most: 2},
	dns.TypeISDN:       {least: 1, most: 2},
	dns.TypeKEY:        {least: 4, normalize: normalizeAlgorithm},
	dns.TypeL64:        {least: 2, normalize: normalizeGroups},
	dns.TypeLOC:        {least: 1, most: 12},
	dns.TypeMD:         {least: 1, normalize: warnOf("an MD record, which named and Knot refuse: expected MX (RFC 1035 §3.3.4)")},
	dns.TypeMF:         {least: 1, normalize: warnOf("an MF record, which named and Knot refuse: expected MX (RFC 1035 §3.3.5)")},
	dns.TypeNAPTR:      {least: 6, most: 6, normalize: normalizeNAPTR},
	dns.TypeNID:        {least: 2, normalize: normalizeGroups},
	dns.TypeNSEC:       {least: 1, normalize: typesFrom(1)},
	dns.TypeNSEC3:      {least: 5, normalize: typesFrom(5)},
	dns.TypeNSEC3PARAM: {least: 4, most: 4},
	dns.TypeNXT:        {least: 1, normalize: typesFrom(1)},
	dns.TypeRKEY:       {least: 4, normalize: normalizeAlgorithm},
	dns.TypeRRSIG:      {least: 9, normalize: normalizeTimes},
	dns.TypeSIG:        {least: 9, normalize: normalizeTimes},
	dns.TypeSMIMEA:     {least: 4},
	dns.TypeSPF:        {least: 1, normalize: warnOf("an SPF record, which no mail server queries: expected TXT (RFC 7208 §3.1)")},
	dns.TypeSSHFP:      {least: 3},
	dns.TypeSVCB:       {least: 2, normalize: normalizeSvcParams},
	dns.TypeTA:         {least: 4},
	dns.TypeTLSA:       {least: 4},
	dns.TypeUID:        {least: 1},
	dns.TypeUINFO:      {least: 1, most: 1},
	dns.TypeURI:        {least: 3, most: 3, normalize: normalizeURI},
	dns.TypeX25:        {least: 1, most: 1, normalize: normalizeX25},
	dns.TypeZONEMD:     {least: 4},
}

// normalize rewrites the data of a record, which begins after the type, for miekg's parser.
// normalized is empty if the data can stay as it is; warning is a warning, or empty.
func normalize(typ uint16, data []byte) (normalized, warning string, err error) {
	sh, ok := shapes[typ]
	if !ok {
		return "", "", nil
	}
	fields := splitWords(data)
	if len(fields) > 0 && fields[0].text == `\#` {
		return "", "", nil
	}
	if len(fields) < sh.least || sh.most > 0 && len(fields) > sh.most {
		return "", "", fmt.Errorf("found %s: expected %s", words.Count(len(fields), "field"), rdataForm(typ))
	}
	if sh.normalize == nil {
		return "", "", nil
	}
	if warning, err = sh.normalize(fields); err != nil {
		return "", "", err
	}
	var b strings.Builder
	for _, w := range fields {
		b.WriteByte(' ')
		if w.quoted {
			b.WriteString(`"` + w.text + `"`)
		} else {
			b.WriteString(w.text)
		}
	}
	b.WriteByte('\n')
	return b.String(), warning, nil
}

func warnOf(what string) func([]textWord) (string, error) {
	return func([]textWord) (string, error) { return what, nil }
}

// normalizeSOA rejects numbers that would overflow in the parser, and words in place of numbers.
func normalizeSOA(words []textWord) (string, error) {
	for _, w := range words[2:] {
		if ttl, like := readTTL([]byte(w.text)); !like || ttl > math.MaxUint32 {
			return "", fmt.Errorf("found %q: expected %s, numbers of at most 4294967295", w.text, rdataForm(typeSOA))
		}
	}
	return "", nil
}

func normalizeNAPTR(words []textWord) (string, error) {
	for i := 2; i < 5; i++ {
		words[i].quoted = true
	}
	return "", nil
}

// normalizeAlgorithm turns the name of a key's algorithm into its number.
func normalizeAlgorithm(words []textWord) (string, error) {
	if n, ok := dns.StringToAlgorithm[strings.ToUpper(words[2].text)]; ok {
		words[2].text = strconv.Itoa(int(n))
	}
	return "", nil
}

func normalizeGPOS(words []textWord) (warning string, _ error) {
	for i := range words {
		if words[i].quoted {
			words[i].quoted, warning = false, "GPOS data in quotes, which Knot and NSD refuse"
		}
	}
	return warning, nil
}

func normalizeX25(words []textWord) (string, error) {
	words[0].quoted = false
	if strings.Trim(words[0].text, "0123456789") != "" {
		return "", fmt.Errorf("found %q: expected digits", words[0].text)
	}
	return "", nil
}

func normalizeCAA(words []textWord) (warning string, _ error) {
	if words[1].quoted {
		words[1].quoted, warning = false, "a CAA tag in quotes, which named refuses"
	}
	for _, c := range []byte(words[1].text) {
		if !isDigit(c) && (c|0x20 < 'a' || c|0x20 > 'z') {
			warning = "a CAA tag of more than letters and digits, which named and NSD refuse (RFC 8659 §4.1)"
		}
	}
	return warning, nil
}

func normalizeURI(words []textWord) (warning string, _ error) {
	if !words[2].quoted {
		warning = "a URI without quotes, which named refuses"
	}
	return warning, nil
}

func normalizeGroups(words []textWord) (warning string, _ error) {
	if full := fullGroups(words[1].text); full != words[1].text {
		words[1].text, warning = full, "groups of less than four digits, which Knot refuses"
	}
	return warning, nil
}

// normalizeTimes requires times as YYYYMMDDHHmmSS or in seconds (RFC 4034 §3.2).
func normalizeTimes(words []textWord) (string, error) {
	for _, w := range words[4:6] {
		if n := len(w.text); n != 14 && n != 10 {
			return "", fmt.Errorf("found the time %q: expected YYYYMMDDHHmmSS, or seconds in ten digits", w.text)
		}
	}
	return "", nil
}

// typesFrom requires names of types from word n on, and sorts them. The parser reads any word with
// a number after its fourth octet as TYPEn, and rejects types that are out of order.
func typesFrom(n int) func([]textWord) (string, error) {
	return func(words []textWord) (string, error) {
		types := words[min(n, len(words)):]
		for _, w := range types {
			if readType([]byte(w.text)) == 0 {
				return "", fmt.Errorf("found %q: expected a record type", w.text)
			}
		}
		slices.SortFunc(types, func(a, b textWord) int {
			return cmp.Compare(readType([]byte(a.text)), readType([]byte(b.text)))
		})
		return "", nil
	}
}

// fullGroups pads the groups between colons to four digits.
func fullGroups(s string) string {
	groups := strings.Split(s, ":")
	for i, g := range groups {
		if len(g) < 4 && g != "" {
			groups[i] = "0000"[len(g):] + g
		}
	}
	return strings.Join(groups, ":")
}

// flatten joins the lines of an entry, without parentheses and comments. miekg's parser fails on
// nested parentheses, and on some comments inside parentheses.
func flatten(flat, text []byte) []byte {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text) && text[i+1] != '\n':
			flat = append(flat, c, text[i+1])
			i++
		case c == '"':
			quoted = !quoted
			flat = append(flat, c)
		case quoted:
			flat = append(flat, c)
		case c == ';':
			for i+1 < len(text) && text[i+1] != '\n' {
				i++
			}
		case c == '(', c == ')', c == '\n', c == '\r':
			flat = append(flat, ' ')
		default:
			flat = append(flat, c)
		}
	}
	return append(flat, '\n')
}

// normalizeSvcParams replaces keyNNNNN by the key's name. miekg's parser accepts only the name of a
// known key, although both forms are valid (RFC 9460 §2.1).
func normalizeSvcParams(words []textWord) (string, error) {
	for i := 2; i < len(words); i++ {
		param := &words[i]
		if param.glued {
			return "", fmt.Errorf("found %q directly after a quoted value: expected a blank between parameters", param.text)
		}
		if i+1 < len(words) && words[i+1].glued && words[i+1].quoted { // key="value"
			i++
			param.text += `"` + words[i].text + `"`
			words[i] = textWord{}
		}
		key, value, _ := strings.Cut(param.text, "=")
		if number, ok := knownSvcKeys[key]; ok {
			named, err := namedSvcParam(number, value)
			if err != nil {
				return "", fmt.Errorf("the parameter %s with %s: expected the value of %s in wire format, as a quoted string", key, describe(value), number)
			}
			param.text = named
		} else if key == dns.SVCB_MANDATORY.String() {
			param.text = key + "=" + nameSvcKeys(value)
		}
	}
	return "", nil
}

// knownSvcKeys are the keys that miekg's parser knows by name, in the form keyNNNNN.
var knownSvcKeys = func() map[string]dns.SVCBKey {
	known := map[string]dns.SVCBKey{}
	for key := dns.SVCB_MANDATORY; key <= dns.SVCB_OHTTP; key++ {
		known[fmt.Sprintf("key%d", key)] = key
	}
	return known
}()

// nameSvcKeys replaces keyNNNNN in the list of mandatory keys.
func nameSvcKeys(list string) string {
	keys := strings.Split(strings.Trim(list, `"`), ",")
	for i, key := range keys {
		if number, ok := knownSvcKeys[key]; ok {
			keys[i] = number.String()
		}
	}
	return strings.Join(keys, ",")
}

// namedSvcParam returns a parameter as key="value", given its value in wire format as a
// character string.
func namedSvcParam(key dns.SVCBKey, value string) (string, error) {
	rr, err := dns.NewRR(". HTTPS 1 . key65280=" + value)
	if err != nil {
		return "", err
	}
	rr.(*dns.HTTPS).Value[0].(*dns.SVCBLocal).KeyCode = key
	wire := make([]byte, dns.Len(rr))
	if _, err := dns.PackRR(rr, wire, 0, nil, false); err != nil {
		return "", err
	}
	if rr, _, err = dns.UnpackRR(wire, 0); err != nil {
		return "", err
	}
	return fmt.Sprintf(`%s="%s"`, key, rr.(*dns.HTTPS).Value[0]), nil
}

// checkSvcParams rejects errors that dns.PackRR accepts: a parameter without its value, and a
// mandatory key that is missing or listed twice (RFC 9460 §8). It warns of no-default-alpn without
// alpn (§7.1.1) and of a dohpath that named rejects.
func checkSvcParams(rdata []byte) (warning string, err error) {
	d := rdata[min(2, len(rdata)):]
	for len(d) > 0 && d[0] != 0 {
		d = d[min(1+int(d[0]), len(d)):]
	}
	params := map[uint16][]byte{}
	for d = d[min(1, len(d)):]; len(d) >= 4; {
		n := 4 + (int(d[2])<<8 | int(d[3]))
		params[uint16(d[0])<<8|uint16(d[1])] = d[4:min(n, len(d))]
		d = d[min(n, len(d)):]
	}
	for _, key := range []dns.SVCBKey{dns.SVCB_MANDATORY, dns.SVCB_ALPN, dns.SVCB_DOHPATH} {
		if value, ok := params[uint16(key)]; ok && len(value) == 0 {
			return "", fmt.Errorf("the parameter %s without a value: expected %s=VALUE", key, key)
		}
	}
	var last uint16 // starting at 0 also rejects mandatory (key 0) in its own list
	for m := params[0]; len(m) >= 2; m = m[2:] {
		key := uint16(m[0])<<8 | uint16(m[1])
		if _, ok := params[key]; !ok || key <= last {
			return "", fmt.Errorf("the parameter mandatory with %s: expected each key once, and among the other parameters", dns.SVCBKey(key))
		}
		last = key
	}
	_, bare := params[uint16(dns.SVCB_NO_DEFAULT_ALPN)]
	if _, alpn := params[uint16(dns.SVCB_ALPN)]; bare && !alpn {
		warning = "no-default-alpn without alpn, which named refuses"
	}
	if path, ok := params[uint16(dns.SVCB_DOHPATH)]; ok && !bytes.Contains(path, []byte("dns}")) {
		warning = "a dohpath without the variable dns, which named refuses (RFC 9461 §5)"
	}
	return warning, nil
}
