CREATE ROLE shop LOGIN PASSWORD 'change-me';
CREATE DATABASE shop OWNER shop;

\connect shop
SET ROLE shop;
CREATE TABLE orders (id bigint PRIMARY KEY);
