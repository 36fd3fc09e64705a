-- The table extremes has a column of each type, and one of its array. CALL fill() adds three rows of extreme values and one of NULLs.
CREATE TYPE mood AS ENUM ('', 'ü');
CREATE TYPE pair AS (a float8, b text);
CREATE DOMAIN positive AS numeric CHECK (VALUE > 0);
CREATE TABLE samples (type text, a text, b text, c text);
INSERT INTO samples VALUES
  ('bool', 't', 'f', 't'),
  ('int2', '-32768', '32767', '0'),
  ('int4', '-2147483648', '2147483647', '0'),
  ('int8', '-9223372036854775808', '9223372036854775807', '0'),
  ('float4', '1e-45', '1234567', '-3.4028235e38'),
  ('float8', '5e-324', '1.7976931348623157e308', '-0'),
  ('numeric', repeat('9', 131072) || '.' || repeat('9', 16383), 'NaN', '-Infinity'),
  ('money', '-92233720368547758.08', '92233720368547758.07', '0'),
  ('text', '', (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 50000) n), E'\\ '' \n 😀'),
  ('varchar', '', repeat('ü', 100000), ' '),
  ('bpchar', '', 'a  ', ' '),
  ('char', '', '\377', 'a'),
  ('name', '', repeat('n', 63), '"'),
  ('bytea', '', '\x00ff00', '\x' || repeat('00', 1000000)),
  ('bit', '0', '1', '1'),
  ('varbit', '', repeat('10', 50001), '0'),
  ('date', '4714-11-24 BC', '5874897-12-31', 'infinity'),
  ('time', '00:00', '24:00', '23:59:59.999999'),
  ('timetz', '00:00+15:59', '24:00-15:59', '23:59:59.999999+00'),
  ('timestamp', '4714-11-24 BC', '294276-12-31 23:59:59.999999', '-infinity'),
  ('timestamptz', '4714-11-24 00:00+00 BC', '294276-12-31 23:59:59.999999+00', 'infinity'),
  ('interval', '-178000000 years', '178000000 years', '1 mon -1 day 0.000001 s'),
  ('uuid', repeat('0', 32), repeat('f', 32), md5('')),
  ('json', '{"a": 1,  "a": 2}', '1e1000', '"\u0000"'),
  ('jsonb', 'null', '1e1000', repeat('[', 500) || repeat(']', 500)),
  ('jsonpath', '$', 'strict $.a[*] ? (@ > 1e100)', '$.**'),
  ('xml', '', '<a b="&amp;"><![CDATA[<]]></a>', 'text'),
  ('inet', '0.0.0.0/0', 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff', '::ffff:1.2.3.4/100'),
  ('cidr', '0.0.0.0/0', '255.255.255.255/32', '::/0'),
  ('macaddr', '00:00:00:00:00:00', 'ff:ff:ff:ff:ff:ff', '08:00:2b:01:02:03'),
  ('macaddr8', '00:00:00:00:00:00:00:00', 'ff:ff:ff:ff:ff:ff:ff:ff', '08:00:2b:01:02:03'),
  ('point', '(NaN,Infinity)', '(5e-324,1e308)', '(-0,0)'),
  ('line', '{1e308,1,0}', '{0,-1,1e-300}', '{1,1,1}'),
  ('lseg', '[(0,0),(0,0)]', '[(-1e308,0),(1e308,0)]', '[(NaN,0),(0,0)]'),
  ('box', '(0,0),(0,0)', '(1e308,1e308),(-1e308,-1e308)', '(Infinity,1),(0,0)'),
  ('path', '[(0,0)]', '((1e308,0),(0,1))', '[(0,0),(5e-324,1)]'),
  ('polygon', '((0,0))', '((1e308,0),(0,1),(1,1))', '((0,0),(0,0))'),
  ('circle', '<(0,0),0>', '<(1e308,0),1e308>', '<(0,0),Infinity>'),
  ('tsvector', '', 'a:16383A', repeat('w', 2000)),
  ('tsquery', 'a', '!a & (b:*A | c <16384> d)', 'ü'),
  ('int4range', 'empty', '[-2147483648,2147483647)', '(,)'),
  ('int8range', 'empty', '[-9223372036854775808,9223372036854775807)', '(,)'),
  ('numrange', 'empty', '(1e-1000,1e1000]', '(,)'),
  ('daterange', 'empty', '[-infinity,infinity]', '(,)'),
  ('tsrange', 'empty', '[-infinity,infinity]', '(,)'),
  ('tstzrange', 'empty', '[-infinity,infinity]', '(,)'),
  ('int4multirange', '{}', '{(,0),[1,)}', '{(,)}'),
  ('int8multirange', '{}', '{(,0),[1,)}', '{(,)}'),
  ('nummultirange', '{}', '{(,0),(0,)}', '{(,)}'),
  ('datemultirange', '{}', '{[-infinity,infinity]}', '{(,)}'),
  ('tsmultirange', '{}', '{[-infinity,infinity]}', '{(,)}'),
  ('tstzmultirange', '{}', '{[-infinity,infinity]}', '{(,)}'),
  ('oid', '0', '4294967295', '1'),
  ('xid', '0', '4294967295', '1'),
  ('xid8', '0', '18446744073709551615', '1'),
  ('cid', '0', '4294967295', '1'),
  ('tid', '(0,0)', '(4294967295,65535)', '(1,1)'),
  ('pg_lsn', '0/0', 'FFFFFFFF/FFFFFFFF', '1/0'),
  ('pg_snapshot', '1:1:', '10:20:10,19', '1:9223372036854775807:'),
  ('txid_snapshot', '1:1:', '10:20:10,19', '1:9223372036854775807:'),
  ('aclitem', '=r/postgres', 'postgres=a*r*w*/postgres', '=/postgres'),
  ('refcursor', '', 'ü', ' '),
  ('mood', '', 'ü', ''),
  ('pair', '(,)', '(NaN,"")', '(-Infinity,"a,b")'),
  ('positive', '1e-16383', 'Infinity', '1');
INSERT INTO samples SELECT typname, '0', '4294967295', '1' FROM pg_type WHERE typname LIKE 'reg%';

-- Types that only the catalogs can have, such as pg_node_tree, are left out.
CREATE VIEW missing_types AS SELECT typname FROM pg_type
  WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype IN ('b', 'r', 'm') AND typcategory NOT IN ('A', 'Z') AND typname <> 'gtsvector'
  AND typname NOT IN (SELECT type FROM samples);

DO $$ BEGIN
  EXECUTE (SELECT format('CREATE TABLE extremes (n int, %s)', string_agg(format('c_%s %I, a_%1$s %2$I[]', type, type), ', ' ORDER BY type)) FROM samples);
END $$;

CREATE PROCEDURE fill() LANGUAGE plpgsql AS $$ BEGIN
  FOR n IN 1..4 LOOP
    EXECUTE (SELECT format('INSERT INTO extremes VALUES (%s, %s)', n, string_agg(format('%L::%I, ARRAY[%1$L::%2$I, NULL]', (ARRAY[a, b, c])[n], type), ', ' ORDER BY type)) FROM samples);
  END LOOP;
  PERFORM lo_from_bytea(0, convert_to(b, 'UTF8')) FROM samples WHERE type = 'text';
END $$;
CALL fill();
