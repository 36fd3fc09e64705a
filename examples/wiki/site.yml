- name: Install MediaWiki
  hosts: all
  vars:
    wiki_secrets: "{{ inventory_dir }}/secrets/mediawiki"
  tasks:
    - name: Install the packages
      ansible.builtin.apt:
        name: [mediawiki, apache2, libapache2-mod-php, mariadb-server, curl, sudo]
        update_cache: true
        cache_valid_time: 86400

    - name: Create the wiki, once
      when: inventory_hostname == 'city-a' and (wiki_secrets ~ '/LocalSettings.php') is not file
      block:
        - name: Create its database
          ansible.builtin.shell: | # noqa: command-instead-of-module
            set -e
            systemctl start mariadb
            password=$(openssl rand -hex 16)
            echo "CREATE DATABASE wiki; CREATE USER wiki IDENTIFIED BY '$password'; GRANT ALL ON wiki.* TO wiki" >/root/wiki.sql
            mariadb </root/wiki.sql; rm /root/wiki.sql
            php /usr/share/mediawiki/maintenance/install.php --dbname wiki --dbuser wiki --dbpass "$password" --skins Vector \
              --server http://www.wiki.example --scriptpath /mediawiki --confpath /etc/mediawiki \
              --pass {{ lookup('password', wiki_secrets ~ '/admin.password chars=hexdigits') }} Wiki Admin
            sed -i '/wgDBserver/s/".*"/"wikidb.wiki.example"/; /wgEnableUploads/s/false/true/' /etc/mediawiki/LocalSettings.php
          changed_when: true

        - name: Keep its settings
          ansible.builtin.fetch:
            src: /etc/mediawiki/LocalSettings.php
            dest: "{{ wiki_secrets }}/"
            flat: true

    - name: Install the settings
      ansible.builtin.copy:
        src: "{{ wiki_secrets }}/LocalSettings.php"
        dest: /etc/mediawiki/LocalSettings.php
        group: www-data
        mode: "0640"

    - name: Hide the records of Pharos in the folder of uploads
      ansible.builtin.copy:
        content: RedirectMatch 404 /\.pharos
        dest: /etc/apache2/conf-enabled/pharos.conf
        mode: "0644"
      register: wiki_apache

    - name: Start Apache
      ansible.builtin.systemd:
        name: apache2
        enabled: true
        state: "{{ 'restarted' if wiki_apache.changed else 'started' }}"

    - name: Let drills read the settings
      ansible.builtin.user:
        name: pharos
        system: true
        home: /var/lib/pharos
        create_home: false
        shell: /usr/sbin/nologin
        groups: www-data
        append: true
      when: inventory_hostname == 'remote'

- name: Put the wiki under Pharos
  hosts: all
  roles: [pharos]
  post_tasks:
    - name: Ask the host's own node for names first
      ansible.builtin.lineinfile:
        path: /etc/resolv.conf
        line: nameserver {{ ansible_host }}
        insertbefore: BOF
