- name: Install MediaWiki
  hosts: all
  vars:
    wiki_secrets: "{{ inventory_dir }}/secrets/mediawiki"
  tasks:
    - name: Install the packages
      ansible.builtin.apt:
        name: [mediawiki, apache2, libapache2-mod-php, mariadb-server, curl, sudo, polkitd]
        update_cache: true
        cache_valid_time: 86400

    - name: Move the data of MariaDB to a folder that a restore can rename
      ansible.builtin.shell: # noqa: command-instead-of-module
        cmd: |
          set -e
          systemctl stop mariadb
          install -d -o mysql -g mysql /srv/mysql
          mv /var/lib/mysql /srv/mysql/data
          ln -s /srv/mysql/data /var/lib/mysql
          printf '[mysqld]\ndatadir = /srv/mysql/data\n' >/etc/mysql/mariadb.conf.d/60-datadir.cnf
        creates: /etc/mysql/mariadb.conf.d/60-datadir.cnf

    - name: Let restores stop and start MariaDB and Apache
      ansible.builtin.copy:
        content: |
          polkit.addRule(function(action, subject) {
              var units = {mysql: "mariadb.service", pharos: "apache2.service"};
              if (action.id == "org.freedesktop.systemd1.manage-units" && units[subject.user] &&
                  ["start", "stop"].indexOf(action.lookup("verb")) >= 0 && action.lookup("unit") == units[subject.user]) {
                  return polkit.Result.YES;
              }
          });
        dest: /etc/polkit-1/rules.d/50-pharos-restore.rules
        mode: "0644"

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

    - name: Hide the records of Pharos in the folder of uploads, and the folders of restores
      ansible.builtin.copy:
        content: RedirectMatch 404 (/\.pharos|/images\.(before|restore)-)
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
